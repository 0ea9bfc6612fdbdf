"""Plan one revocation round: choose the tasks and offers to revoke for unmet needs.

Claims are served in allocation order. Each first uses resources that are free or already being
revoked. For each bundle that still does not fit, the planner picks the agent with the cheapest set
of victims. Resources used by one claim are unavailable to later claims. A gang's plan is undone
unless all of its bundles fit.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, TypeAlias

from master.allocator.filters import blocked_until
from master.allocator.placement import can_host
from master.allocator.revocation.needs import Bundle, running_members
from master.allocator.revocation.quantities import (
    add,
    common,
    count_fitting,
    covers,
    repeated,
    subtract,
    withhold,
)
from master.allocator.revocation.rights import Floor, Level, Right, Scope, level_of, right_of
from master.allocator.revocation.round_types import AgentPlan, Claim, RoundInput, Rules
from master.allocator.revocation.spare import Spare
from master.allocator.revocation.victim_selection import Choice, OnFailure, VictimSelector
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow, Tenant
from mesos_py.policy import is_under
from mesos_py.resources import Resources
from mesos_py.resources.overlap import without
from mesos_py.resources.usable import for_role, take_any
from mesos_py.resources.vector import EMPTY

# Maximum victim searches per round; takes about 0.1 s.
_MAX_SEARCHES: Final = 500
# Maximum agent and bundle pairs scanned per round; takes about as long.
_MAX_STEPS: Final = 25_000
# Stop searching at this number of candidate agents, plus two per needed bundle.
_TARGET_CANDIDATES: Final = 100
# Searches added to the budget for each bundle of a gang, which cannot be split over rounds.
_SEARCHES_PER_MEMBER: Final = 6
# A task that takes its framework below its guarantee is revoked only after running this long.
MIN_RUN_S: Final = 8.0
# How soon to try again on an agent where large work has its turn.
_TURN_RETRY_S: Final = 1.0
# Heap of (cost, victim count, agent index, bundles placed when evaluated, choice).
_Queue: TypeAlias = list[tuple[float, int, int, int, Choice]]


@dataclass(slots=True)
class _AgentState:
    """An agent's simulated state during a round.

    `available` is unclaimed once the chosen victims have ended. `own` is currently on offer to the
    framework being served, and `reserved` is the unallocated reservations.
    """

    agent: AgentRow
    available: Resources
    own: Resources = EMPTY
    reserved: Resources = EMPTY
    taken: set[str] = field(default_factory=set)
    offers_taken: set[tuple[str, str]] = field(default_factory=set)

    def copy(self) -> _AgentState:
        return replace(self, taken=set(self.taken), offers_taken=set(self.offers_taken))

    def total_available(self) -> Resources:
        return self.available + self.own if self.own else self.available

    def use(self, resources: Resources) -> None:
        """Consume resources for the current claim, using its own offers first."""
        left = self.total_available() - resources
        self.own = common(self.own, left)
        self.available = left - self.own


@dataclass(slots=True)
class _Search:
    """The search for victims for one kind of bundle, down to one floor."""

    contender: Contender
    agents: Sequence[AgentRow]
    bundle: Bundle
    plans: dict[str, AgentPlan]
    lowest: Floor
    right: Right | None = None
    # Beyond its share, the multiple of it that the claimant would hold.
    level: Level | None = None
    found: int = 0
    queue: _Queue = field(default_factory=list)


class Round:
    """One revocation round, which collects its result in `plans`: a list per agent or per gang.

    The round is `exhausted` once its search budget is spent, even if needs remain unmet. `retry_s`
    is when a task that was too young for the last claim can be revoked. `next_scope` is the
    narrowest scope that would have served more.
    """

    def __init__(
        self,
        inputs: RoundInput,
        spare: Spare,
        selector: VictimSelector,
        rules: Rules,
        on_failure: OnFailure,
    ) -> None:
        self._view = inputs.view
        self._agents = inputs.agents
        self._by_id = {agent.agent_id: agent for agent in inputs.agents}
        self._guarantees = inputs.guarantees
        self._holds = inputs.holds
        self._spare = spare
        self._selector = selector
        self._rules = rules
        self._on_failure = on_failure
        self._states: dict[str, _AgentState | None] = {}
        for hold in inputs.holds:
            spare.use(hold.left(), 1, hold.role)
            agent = self._by_id.get(hold.agent_id)
            if agent is not None:
                rules.headroom.assume(hold.role, agent, hold.left())
        # The quota deficit before the current claim was served.
        self._deficit: Mapping[str, int] = {}
        self._spent = 0.0
        self._searches = self._steps = 0
        self.plans: list[list[AgentPlan]] = []
        self.retry_s = math.inf
        self.next_scope: Scope | None = None
        self._claim: Claim | None = None

    @property
    def exhausted(self) -> bool:
        return self._searches >= _MAX_SEARCHES or self._steps >= _MAX_STEPS

    def in_progress(self, agent_id: str, tenant: Tenant, task_ids: Iterable[str]) -> None:
        """Account for an ongoing revocation as if its resources were already released."""
        self._spare.take(tenant)
        self._spare.accept_losses()
        state = self._state(agent_id)
        if state is not None:
            self._assume(state.agent, [tenant], -1)
            self._mark(state, tenant, task_ids)

    def _mark(self, state: _AgentState, tenant: Tenant, task_ids: Iterable[str]) -> None:
        state.taken.update(task_ids)
        if not task_ids:
            state.offers_taken.add((tenant.framework_id, tenant.role))

    def serve(self, claim: Claim, held: Mapping[str, int]) -> bool:
        """Plan revocations for one claim. Return False if some of its needs stay unmet."""
        offers = self._with_own_offers(claim.contender)
        mine: dict[str, int] = {}
        for agent, offer in offers:
            add(mine, (offer.resources + offer.reserved).plain.scalars)
            self._assume(agent, [offer], -1)
        role = self._spare.claimant = claim.contender.role
        self._claim, self.retry_s = claim, math.inf
        self._spare.use(mine, -1, role)
        self._deficit = self._rules.headroom.quota.deficit()
        try:
            return self._serve(claim, subtract(held, mine))
        finally:
            self._spare.use(mine, 1, role)
            for agent, offer in offers:
                self._assume(agent, [offer], 1)
            for state in self._states.values():
                if state is not None:
                    state.own = EMPTY

    def _with_own_offers(self, contender: Contender) -> list[tuple[AgentRow, Tenant]]:
        """Count the contender's outstanding offers as available to it, and return them."""
        mine = []
        for agent in self._agents:
            state = self._state(agent.agent_id)
            if state is None:
                continue
            for offer in self._view.on_offer(agent.agent_id):
                if (offer.framework_id, offer.role) == (contender.framework_id, contender.role):
                    state.own = state.own + offer.resources
                    mine.append((agent, offer))
        return mine

    def _serve(self, claim: Claim, holdings: dict[str, int]) -> bool:
        lacking = dict(claim.demand.lacking(holdings))
        for hold in self._holds:
            if hold.is_for(claim.contender):
                add(holdings, hold.left())
                for bundle in hold.bundles:
                    lacking[bundle] = lacking.get(bundle, 0) - 1
        plans: dict[str, AgentPlan] = {}
        served = True
        for bundle, count in lacking.items():
            if count <= 0:
                continue
            if self.exhausted:
                served = False
                break
            if bundle.gang:
                served &= self._place_gang(claim, bundle, count, holdings)
            else:
                served &= self._place(claim, bundle, count, holdings, plans)
        for plan in plans.values():
            self._prune_victims(plan)
            if plan.victims:
                self.plans.append([plan])
        return served

    def _place(
        self,
        claim: Claim,
        bundle: Bundle,
        count: int,
        holdings: dict[str, int],
        plans: dict[str, AgentPlan],
    ) -> bool:
        """Find room for as many bundles as possible. Return whether all of them fit."""
        contender = claim.contender
        agents = self._eligible_agents(contender, bundle)
        whole = self._right(contender, bundle, count, holdings) if bundle.gang else None
        left = count - self._from_reserved(contender, agents, bundle, count, plans)
        left -= self._from_free(contender, agents, bundle, left, plans)
        add(holdings, bundle.resources.scalars, count - left)
        is_patient = left and claim.patient
        if is_patient and any(self._may_come_back(contender, each, bundle) for each in agents):
            return False
        for lowest in (Floor.GUARANTEE, Floor.CROSSED, Floor.EXPLICIT):
            if left:
                search = _Search(contender, agents, bundle, plans, lowest)
                left -= self._from_others(search, left, holdings, whole)
        return not left

    def _place_gang(
        self, claim: Claim, bundle: Bundle, count: int, holdings: dict[str, int]
    ) -> bool:
        """Find room for all bundles of a gang, or leave the round unchanged."""
        states = {agent_id: state and state.copy() for agent_id, state in self._states.items()}
        plans: dict[str, AgentPlan] = {}
        spent, after, extra = self._spent, dict(holdings), _SEARCHES_PER_MEMBER * count
        self._searches -= extra
        placed = self._place(claim, bundle, count, after, plans)
        self._searches += extra
        if placed and not (spent and self._spent > self._rules.cap):
            holdings.update(after)
            for plan in plans.values():
                self._prune_victims(plan)
            if any(plan.victims for plan in plans.values()):
                self.plans.append(list(plans.values()))
            return True
        self._states, self._spent = states, spent
        for plan in plans.values():
            for _, tenant in plan.victims:
                self._spare.take(tenant, -1)
                self._assume(plan.agent, [tenant], 1)
            self._charge(plan, dict(plan.charged), -1)
        return False

    def _eligible_agents(self, contender: Contender, bundle: Bundle) -> list[AgentRow]:
        """Return the agents that could host the bundle if they were empty."""
        agents = self._agents
        if bundle.agent_id:
            agents = [self._by_id[bundle.agent_id]] if bundle.agent_id in self._by_id else []
        self._steps += min(len(agents), _MAX_STEPS // 2) or 1
        reservations = self._rules.headroom.reservations
        return [agent for agent in agents if can_host(contender, bundle, agent, reservations)]

    def _room(self, plans: Mapping[str, AgentPlan], agent: AgentRow, bundle: Bundle) -> int:
        """Return how many more bundles `per_agent` allows on an agent, or 1 without it."""
        claim, plan = self._claim, plans.get(agent.agent_id)
        if not bundle.per_agent or claim is None:
            return 1
        running = running_members(self._view, claim.contender, claim.demand, bundle, agent.agent_id)
        return max(0, bundle.per_agent - running - (len(plan.bundles) if plan is not None else 0))

    def _charge(self, plan: AgentPlan, amounts: Mapping[str, int], sign: int = 1) -> None:
        """Count unreserved resources as granted to the plan's framework."""
        add(plan.charged, amounts, sign)
        self._spare.use(amounts, sign, plan.contender.role)
        self._rules.headroom.assume(plan.contender.role, plan.agent, amounts, sign)

    # --- Free resources --------------------------------------------------------------------------

    def _from_reserved(
        self,
        contender: Contender,
        agents: Iterable[AgentRow],
        bundle: Bundle,
        count: int,
        plans: dict[str, AgentPlan],
    ) -> int:
        """Place up to `count` bundles wholly or partly on the role's reservations."""
        found = 0
        for agent in agents:
            state = self._state(agent.agent_id) if agent.total.has_reserved else None
            while state is not None and found < count and self._room(plans, agent, bundle):
                own = for_role(state.reserved, contender.role, refines=contender.refines)
                usable = self._usable(contender, agent, state.total_available())
                taken = take_any(own + usable, bundle.resources)
                if taken is None or not taken.has_reserved:
                    break
                state.reserved -= taken - taken.unreserved
                state.use(taken.unreserved)
                plan = plans.setdefault(agent.agent_id, AgentPlan(contender, agent))
                self._charge(plan, taken.unreserved.scalars)
                # A hold for single bundles can only wait for unreserved resources.
                plan.bundles += [bundle] if bundle.gang else []
                found += 1
        return found

    def _from_free(
        self,
        contender: Contender,
        agents: Iterable[AgentRow],
        bundle: Bundle,
        count: int,
        plans: dict[str, AgentPlan],
    ) -> int:
        """Place up to `count` bundles on free resources and return how many fit.

        These resources are held only on agents where the claim also has victims.
        """
        found = 0
        for agent in agents:
            state = self._state(agent.agent_id)
            if found == count:
                break
            available = state.total_available() if state is not None else EMPTY
            if state is None or not available.contains(bundle.resources):
                continue
            usable = self._usable(contender, agent, available)
            room = self._room(plans, agent, bundle) if bundle.per_agent else count
            fitting = min(count - found, room, count_fitting(usable, bundle.resources))
            if fitting:
                amounts = repeated(bundle.resources, fitting).scalars
                self._spare.use(amounts)
                preserved = self._spare.preserves_guarantees()
                self._spare.use(amounts, -1)
                if not preserved:
                    continue
                state.use(repeated(bundle.resources, fitting))
                found += fitting
                plan = plans.setdefault(agent.agent_id, AgentPlan(contender, agent))
                plan.bundles += [bundle] * fitting
                self._charge(plan, amounts)
        return found

    # --- Resources of other frameworks -----------------------------------------------------------

    def _from_others(
        self, search: _Search, count: int, holdings: dict[str, int], whole: Right | None
    ) -> int:
        """Choose victims for up to `count` bundles and return how many bundles they free.

        All bundles of a gang have the right of the `whole`.
        """
        contender, bundle, agents = search.contender, search.bundle, search.agents
        if search.lowest < Floor.EXPLICIT and not self._spare.is_any_above(
            contender.framework_id, bundle.resources.scalars
        ):
            return 0
        while search.found < count:
            right = whole or self._right(contender, bundle, 1, holdings)
            if not right.reaches(search.lowest):
                break
            if self._claim is not None and right.scope > self._claim.scope:
                self.next_scope = min(self.next_scope or right.scope, right.scope)
                break
            if not (right.entitled or right.first):
                more = count - search.found if whole else 1
                search.level = self._level(contender, bundle, more, holdings)
            if right != search.right:
                search.right, search.queue = right, []
                # Save half the budget for re-evaluation: each victim changes the other costs.
                enough = min(
                    _TARGET_CANDIDATES + 2 * (count - search.found),
                    (_MAX_SEARCHES - self._searches) // 2,
                )
                for number in range(len(agents)):
                    if search.queue and len(search.queue) >= enough:
                        break
                    self._queue(search, number)
            best = self._best(search)
            if best is None:
                break
            number, choice = best
            share = sum(self._selector.share(one) for one in choice.victims if one.task_id)
            if self._spent and self._spent + share > self._rules.cap and not bundle.gang:
                break
            self._spent += share
            self._commit_choice(contender, agents[number], bundle, choice, search.plans)
            search.plans[agents[number].agent_id].within_share &= right.entitled
            add(holdings, bundle.resources.scalars)
            search.found += 1
            self._queue(search, number)
        return search.found

    def _best(self, search: _Search) -> tuple[int, Choice] | None:
        """Pop the cheapest choice, re-evaluating stale entries (costs can only increase)."""
        while search.queue:
            _, _, number, seen, choice = heapq.heappop(search.queue)
            if seen == search.found:
                return number, choice
            self._queue(search, number)
        return None

    def _queue(self, search: _Search, number: int) -> None:
        choice = self._choice(search, search.agents[number])
        if choice is not None:
            entry = choice.cost, len(choice.victims), number, search.found, choice
            heapq.heappush(search.queue, entry)

    def _floor(self, search: _Search, tenant: Tenant) -> Floor:
        contender, rules = search.contender, self._rules
        assert search.right is not None
        floor = search.right.floor(tenant.role, search.lowest)
        if rules.has_lost(contender, tenant) and not search.right.entitled:
            floor = Floor.NEEDS
        elif floor is Floor.CROSSED and rules.is_in_truce(contender, tenant):
            floor = Floor.GUARANTEE
        elif floor is Floor.CROSSED and tenant.since_s + MIN_RUN_S > self._selector.now_s:
            self.retry_s = min(self.retry_s, tenant.since_s + MIN_RUN_S)
            floor = Floor.GUARANTEE
        return max(floor, Floor.GUARANTEE) if rules.outranks(contender, tenant) else floor

    def _choice(self, search: _Search, agent: AgentRow) -> Choice | None:
        contender, bundle, state = search.contender, search.bundle, self._state(agent.agent_id)
        if state is None or self.exhausted or not self._room(search.plans, agent, bundle):
            return None
        if self._holds.is_turn(agent.agent_id):
            self.retry_s = min(self.retry_s, self._selector.now_s + _TURN_RETRY_S)
            return None
        self._searches += 1
        # The bundle's resources will not be available to other frameworks.
        self._spare.use(bundle.resources.scalars)
        deficit = self._deficit if search.right is not None and search.right.entitled else {}
        tenants = self._candidates(contender, state)
        if (level := search.level) is not None:
            tenants = (
                one
                for one in tenants
                if self._rules.outranks(contender, one) or not self._spare.ranks_before(one, level)
            )
        try:
            # Only what was revoked here may bypass a deficit: nothing is held elsewhere.
            withheld = self._withheld(contender, state, deficit if state.taken else {})
            found = self._selector.choose(
                bundle.resources,
                withhold(state.total_available(), withheld),
                self._within_limits(contender, agent, bundle, tenants),
                lambda tenant: self._floor(search, tenant),
            )
            if found is None:
                return None
            protected = [one for one in found.victims if self._floor(search, one) < Floor.CROSSED]
            is_checked = search.lowest < Floor.CROSSED or protected
            if is_checked and not self._spare.preserves_guarantees(protected):
                return None
            available = state.total_available()
            for tenant in found.victims:
                available = available + tenant.reusable
            self._assume(agent, found.victims, -1)
            try:
                with self._rules.headroom.quota.tolerating(deficit):
                    usable = self._usable(contender, agent, available)
            finally:
                self._assume(agent, found.victims, 1)
            if not usable.contains(bundle.resources):
                return None
        except Exception as error:
            self._on_failure(agent.agent_id, error)
            return None
        finally:
            self._spare.use(bundle.resources.scalars, -1)
        # A gang declines whatever is less than all of it.
        refusals = contender.refusals.get(agent.agent_id) if not bundle.gang else None
        if refusals and blocked_until(refusals, available, self._selector.now_s) is not None:
            return None
        return found

    def _withheld(
        self, contender: Contender, state: _AgentState, deficit: Mapping[str, int]
    ) -> dict[str, int]:
        with self._rules.headroom.quota.tolerating(deficit):
            return self._rules.headroom.withheld(
                contender.role, state.agent, state.total_available()
            )

    def _within_limits(
        self, contender: Contender, agent: AgentRow, bundle: Bundle, tenants: Iterable[Tenant]
    ) -> Iterable[Tenant]:
        """Drop tenants outside a limit that blocks the bundle: revoking them cannot help."""
        limited = [
            cap.role
            for name, cap in self._rules.headroom.caps(contender.role, agent).items()
            if cap.role and cap.maximum < bundle.resources.scalars.get(name, 0)
        ]
        if not limited:
            return tenants
        return (one for one in tenants if all(is_under(one.role, role) for role in limited))

    def _candidates(self, contender: Contender, state: _AgentState) -> Iterable[Tenant]:
        agent_id = state.agent.agent_id
        for tenant in self._view.on_offer(agent_id):
            holder = tenant.framework_id, tenant.role
            if (
                tenant.framework_id != contender.framework_id
                and not tenant.short
                and holder not in state.offers_taken
                and self._rules.old_enough(tenant)
            ):
                yield tenant
        # A task with precedence would preempt the beneficiary in turn, unless an operator's
        # guarantee protects it.
        guaranteed = bool(self._rules.headroom.quota.owed(contender.role))
        for tenant in self._view.tenants(agent_id):
            if (
                tenant.framework_id != contender.framework_id
                and (guaranteed or tenant.precedence <= 0)
                and not tenant.short
                and tenant.task_id not in state.taken
            ):
                yield tenant

    def _may_come_back(self, contender: Contender, agent: AgentRow, bundle: Bundle) -> bool:
        """Return whether the bundle would fit if the agent's recent offers were declined."""
        state = self._state(agent.agent_id)
        young = [
            one
            for one in self._view.on_offer(agent.agent_id)
            if one.framework_id != contender.framework_id
            and not one.short
            and not self._rules.old_enough(one)
        ]
        if state is None or not young:
            return False
        available = withhold(state.total_available(), self._withheld(contender, state, {}))
        for one in young:
            available = available + one.resources
        return available.contains(bundle.resources)

    def _commit_choice(
        self,
        contender: Contender,
        agent: AgentRow,
        bundle: Bundle,
        choice: Choice,
        plans: dict[str, AgentPlan],
    ) -> None:
        state = self._state(agent.agent_id)
        assert state is not None, "victims chosen on an unknown agent"
        plan = plans.setdefault(agent.agent_id, AgentPlan(contender, agent))
        plan.bundles.append(bundle)
        if not plan.victims:
            plan.withheld = self._withheld(contender, state, {})
            plan.in_deficit = bool(self._deficit)
        for tenant in choice.victims:
            self._spare.take(tenant)
            plan.victims.append((self._selector.cost(tenant) or 0.0, tenant))
            self._mark(state, tenant, [tenant.task_id] if tenant.task_id else [])
            state.available = state.available + tenant.reusable
        state.use(bundle.resources)
        self._assume(agent, choice.victims, -1)
        self._charge(plan, bundle.resources.scalars)
        self._spare.accept_losses()

    def _assume(self, agent: AgentRow, tenants: Iterable[Tenant], sign: int) -> None:
        for tenant in tenants:
            self._rules.headroom.assume(
                tenant.role, agent, tenant.resources.scalars, sign, short=tenant.short
            )

    def _usable(self, contender: Contender, agent: AgentRow, available: Resources) -> Resources:
        """Return the part of the given resources that could be offered to the contender."""
        rules = self._rules.headroom
        enough = rules.meets_min_share(agent, available)
        usable = rules.part(contender, agent, available, enough=enough).resources
        wanted = not contender.min_free or any(map(usable.contains, contender.min_free))
        return usable if wanted else EMPTY

    def _prune_victims(self, plan: AgentPlan) -> None:
        """Drop victims that later choices made unnecessary, most expensive first."""
        state = self._state(plan.agent.agent_id)
        assert state is not None, "victims chosen on an unknown agent"
        for item in sorted(plan.victims, key=lambda one: (-one[0], one[1].since_s, one[1].task_id)):
            tenant = item[1]
            if state.available.contains(tenant.reusable) and self._fits_with(plan, state, tenant):
                state.available = state.available - tenant.reusable
                plan.victims.remove(item)
                self._spare.take(tenant, -1)
                self._assume(plan.agent, [tenant], 1)
                state.taken.discard(tenant.task_id)
                self._spent -= self._selector.share(tenant) if tenant.task_id else 0.0

    def _fits_with(self, plan: AgentPlan, state: _AgentState, tenant: Tenant) -> bool:
        """Check that the rules still allow the planned bundles if the tenant stays."""
        rules, role, agent = self._rules.headroom, plan.contender.role, plan.agent
        planned = plan.charged
        available = state.total_available() - tenant.reusable + Resources(planned)
        rules.assume(role, agent, planned, -1)
        self._assume(agent, [tenant], 1)
        try:
            with rules.quota.tolerating(self._deficit):
                usable = subtract(available.scalars, rules.withheld(role, agent, available))
            return rules.meets_min_share(agent, available) and covers(usable, planned)
        finally:
            self._assume(agent, [tenant], -1)
            rules.assume(role, agent, planned)

    def _level(
        self, contender: Contender, bundle: Bundle, count: int, holdings: Mapping[str, int]
    ) -> Level | None:
        after, share = dict(holdings), self._guarantees.of(contender.framework_id, contender.role)
        add(after, bundle.resources.scalars, count)
        return level_of(after, share, bundle.resources.scalars)

    def _right(
        self, contender: Contender, bundle: Bundle, count: int, holdings: Mapping[str, int]
    ) -> Right:
        more = repeated(bundle.resources, count).scalars
        return right_of(contender, more, holdings, self._spare.held_under, self._guarantees)

    # --- Agents ----------------------------------------------------------------------------------

    def _state(self, agent_id: str) -> _AgentState | None:
        """Return the agent's simulated state, or None if it cannot be used in this round."""
        if agent_id not in self._states:
            self._states[agent_id] = self._new_state(agent_id)
        return self._states[agent_id]

    def _new_state(self, agent_id: str) -> _AgentState | None:
        agent = self._by_id.get(agent_id)
        if agent is None:
            return None
        try:
            free = self._view.free(agent_id)
            available = free.unreserved
            reserved = free - available
            for offer in self._view.on_offer(agent_id) if agent.total.has_reserved else ():
                reserved += offer.reserved
            for hold in self._holds.on(agent_id):
                for one in hold.in_progress:
                    # The ports of victims that have already exited are free.
                    items = Resources({}, one.resources.ranges, one.resources.sets)
                    available = without(available, items) + one.resources
        except Exception as error:
            self._on_failure(agent_id, error)
            return None
        kept = self._holds.total_held(agent_id)
        if not covers(available.scalars, kept):
            return None
        return _AgentState(agent, withhold(available, kept), reserved=reserved)
