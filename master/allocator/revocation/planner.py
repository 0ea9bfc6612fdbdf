"""Plan one revocation round: choose the tasks and offers to revoke for unmet needs.

Claims are served in allocation order. Each first uses resources that are free or already being
revoked. For each bundle that still does not fit, the planner picks the agent with the cheapest set
of victims. Resources used by one claim are unavailable to later claims.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, TypeAlias

from master.allocator.filters import blocked_until
from master.allocator.headroom import Headroom
from master.allocator.revocation.guarantees import Guarantees
from master.allocator.revocation.holds import Holds
from master.allocator.revocation.needs import Bundle, Demand
from master.allocator.revocation.quantities import (
    add,
    common,
    count_fitting,
    covers,
    repeated,
    subtract,
    withhold,
)
from master.allocator.revocation.spare import Spare
from master.allocator.revocation.victim_selection import Choice, OnFailure, VictimSelector
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow, ClusterView, Tenant
from mesos_py.policy import is_under
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY

# Maximum victim searches per round; takes about 0.1 s.
_MAX_SEARCHES: Final = 500
# Maximum agent and bundle pairs scanned per round; takes about as long.
_MAX_STEPS: Final = 25_000
# Stop searching at this number of candidate agents, plus two per needed bundle.
_TARGET_CANDIDATES: Final = 100
# Heap of (cost, victim count, agent index, bundles placed when evaluated, choice).
_Queue: TypeAlias = list[tuple[float, int, int, int, Choice]]


@dataclass(slots=True)
class Claim:
    """A framework's needs in one role, as input to a round.

    If `patient`, the round waits for recent offers to other frameworks to be declined.
    """

    contender: Contender
    demand: Demand
    patient: bool = False


@dataclass(slots=True)
class AgentPlan:
    """The victims chosen on one agent for one claim, and the bundles that will then fit."""

    contender: Contender
    agent: AgentRow
    bundles: list[Bundle] = field(default_factory=list)
    victims: list[tuple[float, Tenant]] = field(default_factory=list)
    # See Hold.
    withheld: Mapping[str, int] = field(default_factory=dict)
    in_deficit: bool = False


@dataclass(frozen=True, slots=True)
class Rules:
    """The policy inputs of a revocation round.

    Attributes:
        headroom: Quota and reservation restrictions.
        strict: Given (contender, tenant, within guarantee), whether the victim's declared needs are
            protected in addition to its guarantee.
        old_enough: Whether an offer has been outstanding long enough to rescind.
        cap: Maximum fraction of the cluster to revoke in the round.
    """

    headroom: Headroom
    strict: Callable[[Contender, Tenant, bool], bool]
    old_enough: Callable[[Tenant], bool]
    cap: float


@dataclass(frozen=True, slots=True)
class RoundInput:
    """The cluster state for a round; `agents` is the subset to examine."""

    view: ClusterView
    agents: Sequence[AgentRow]
    guarantees: Guarantees
    holds: Holds


@dataclass(slots=True)
class _AgentState:
    """An agent's simulated state during a round.

    `available` is unclaimed once the chosen victims have ended. `own` is currently on offer to the
    framework being served.
    """

    agent: AgentRow
    available: Resources
    own: Resources = EMPTY
    taken: set[str] = field(default_factory=set)
    offers_taken: set[tuple[str, str]] = field(default_factory=set)

    def total_available(self) -> Resources:
        return self.available + self.own if self.own else self.available

    def use(self, resources: Resources) -> None:
        """Consume resources for the current claim, using its own offers first."""
        left = self.total_available() - resources
        self.own = common(self.own, left)
        self.available = left - self.own


class Round:
    """One revocation round, which collects its result in `plans`.

    The round is `exhausted` once its search budget is spent, even if needs remain unmet.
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
            spare.use(hold.left())
            agent = self._by_id.get(hold.agent_id)
            if agent is not None:
                rules.headroom.assume(hold.role, agent, hold.left())
        # The quota deficit before the current claim was served.
        self._deficit: Mapping[str, int] = {}
        self._spent = 0.0
        self._searches = self._steps = 0
        self.plans: list[AgentPlan] = []

    @property
    def exhausted(self) -> bool:
        return self._searches >= _MAX_SEARCHES or self._steps >= _MAX_STEPS

    def in_progress(self, agent_id: str, tenant: Tenant, task_ids: Iterable[str]) -> None:
        """Account for an ongoing revocation as if its resources were already released."""
        self._spare.take(tenant)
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
            add(mine, offer.resources.scalars)
            self._assume(agent, [offer], -1)
        self._spare.use(mine, -1)
        self._deficit = self._rules.headroom.quota.deficit()
        try:
            return self._serve(claim, subtract(held, mine))
        finally:
            self._spare.use(mine)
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
            eligible = self._eligible_agents(claim.contender, bundle)
            left = count - self._from_free(claim.contender, eligible, bundle, count, plans)
            add(holdings, bundle.resources.scalars, count - left)
            if left:
                left -= self._from_others(claim, eligible, bundle, left, holdings, plans)
            served = served and not left
        for plan in plans.values():
            self._prune_victims(plan)
            if plan.victims:
                self.plans.append(plan)
        return served

    def _eligible_agents(self, contender: Contender, bundle: Bundle) -> list[AgentRow]:
        """Return the agents that could host the bundle if they were empty."""
        self._steps += 1 if bundle.agent_id else len(self._agents)
        if bundle.agent_id:
            agent = self._by_id.get(bundle.agent_id)
            return [agent] if agent is not None and _can_host(contender, agent, bundle) else []
        return [agent for agent in self._agents if _can_host(contender, agent, bundle)]

    # --- Free resources --------------------------------------------------------------------------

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
            fitting = min(count - found, count_fitting(usable, bundle.resources))
            if fitting:
                amounts = repeated(bundle.resources, fitting).scalars
                self._spare.use(amounts)
                if not self._spare.preserves_guarantees():
                    self._spare.use(amounts, -1)
                    continue
                state.use(repeated(bundle.resources, fitting))
                self._rules.headroom.assume(contender.role, agent, amounts)
                found += fitting
                plan = plans.setdefault(agent.agent_id, AgentPlan(contender, agent))
                plan.bundles += [bundle] * fitting
        return found

    # --- Resources of other frameworks -----------------------------------------------------------

    def _from_others(
        self,
        claim: Claim,
        agents: Sequence[AgentRow],
        bundle: Bundle,
        count: int,
        holdings: dict[str, int],
        plans: dict[str, AgentPlan],
    ) -> int:
        """Choose victims for up to `count` bundles and return how many bundles they free."""
        contender = claim.contender
        if not self._spare.is_any_above(contender.framework_id, bundle.resources.scalars):
            return 0
        if claim.patient and any(self._may_come_back(contender, one, bundle) for one in agents):
            return 0
        found = 0
        entitled: bool | None = None
        queue: _Queue = []
        while found < count:
            if entitled != (entitled := self._is_entitled(contender, bundle, holdings)):
                queue = []
                # Save half the budget for re-evaluation: each victim changes the other costs.
                enough = min(
                    _TARGET_CANDIDATES + 2 * (count - found), (_MAX_SEARCHES - self._searches) // 2
                )
                for number, agent in enumerate(agents):
                    if queue and len(queue) >= enough:
                        break
                    self._queue(queue, contender, agent, bundle, number, found, entitled)
            best = self._best(queue, contender, agents, bundle, found, entitled)
            if best is None:
                break
            number, choice = best
            share = sum(self._selector.share(one) for one in choice.victims if one.task_id)
            if self._spent and self._spent + share > self._rules.cap:
                break
            self._spent += share
            self._commit_choice(contender, agents[number], bundle, choice, plans)
            add(holdings, bundle.resources.scalars)
            found += 1
            self._queue(queue, contender, agents[number], bundle, number, found, entitled)
        return found

    def _best(
        self,
        queue: _Queue,
        contender: Contender,
        agents: Sequence[AgentRow],
        bundle: Bundle,
        found: int,
        entitled: bool,
    ) -> tuple[int, Choice] | None:
        """Pop the cheapest choice, re-evaluating stale entries (costs can only increase)."""
        while queue:
            _, _, number, seen, choice = heapq.heappop(queue)
            if seen == found:
                return number, choice
            self._queue(queue, contender, agents[number], bundle, number, found, entitled)
        return None

    def _queue(
        self,
        queue: _Queue,
        contender: Contender,
        agent: AgentRow,
        bundle: Bundle,
        number: int,
        found: int,
        entitled: bool,
    ) -> None:
        choice = self._choice(contender, agent, bundle, entitled)
        if choice is not None:
            heapq.heappush(queue, (choice.cost, len(choice.victims), number, found, choice))

    def _choice(
        self, contender: Contender, agent: AgentRow, bundle: Bundle, entitled: bool
    ) -> Choice | None:
        state = self._state(agent.agent_id)
        if state is None or self.exhausted:
            return None
        self._searches += 1
        # The bundle's resources will not be available to other frameworks.
        self._spare.use(bundle.resources.scalars)
        deficit = self._deficit if entitled else {}
        try:
            # Only what was revoked here may bypass a deficit: nothing is held elsewhere.
            withheld = self._withheld(contender, state, deficit if state.taken else {})
            found = self._selector.choose(
                bundle.resources,
                withhold(state.total_available(), withheld),
                self._within_limits(contender, agent, bundle, self._candidates(contender, state)),
                lambda tenant: self._rules.strict(contender, tenant, entitled),
            )
            if found is None:
                return None
            if not self._spare.preserves_guarantees(found.victims):
                return None
            available = state.total_available()
            for tenant in found.victims:
                available = available + tenant.resources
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
        refusals = contender.refusals.get(agent.agent_id)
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
            state.available = state.available + tenant.resources
        state.use(bundle.resources)
        self._spare.use(bundle.resources.scalars)
        self._assume(agent, choice.victims, -1)
        self._rules.headroom.assume(contender.role, agent, bundle.resources.scalars)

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
            if state.available.contains(tenant.resources) and self._fits_with(plan, state, tenant):
                state.available = state.available - tenant.resources
                plan.victims.remove(item)
                self._spare.take(tenant, -1)
                self._assume(plan.agent, [tenant], 1)
                state.taken.discard(tenant.task_id)
                self._spent -= self._selector.share(tenant) if tenant.task_id else 0.0

    def _fits_with(self, plan: AgentPlan, state: _AgentState, tenant: Tenant) -> bool:
        """Check that the rules still allow the planned bundles if the tenant stays."""
        rules, role, agent = self._rules.headroom, plan.contender.role, plan.agent
        planned: dict[str, int] = {}
        for bundle in plan.bundles:
            add(planned, bundle.resources.scalars)
        available = state.total_available() - tenant.resources + Resources(planned)
        rules.assume(role, agent, planned, -1)
        self._assume(agent, [tenant], 1)
        try:
            with rules.quota.tolerating(self._deficit):
                usable = subtract(available.scalars, rules.withheld(role, agent, available))
            return rules.meets_min_share(agent, available) and covers(usable, planned)
        finally:
            self._assume(agent, [tenant], -1)
            rules.assume(role, agent, planned)

    def _is_entitled(
        self, contender: Contender, bundle: Bundle, holdings: Mapping[str, int]
    ) -> bool:
        """Return whether one more bundle stays within the contender's guarantee."""
        guarantee = self._guarantees.of(contender.framework_id, contender.role)
        concerned = [name for name in bundle.resources.scalars if name in guarantee]
        return bool(concerned) and all(
            holdings.get(name, 0) + bundle.resources.scalars[name] <= guarantee[name]
            for name in concerned
        )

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
            available = self._view.free(agent_id)
            for hold in self._holds.on(agent_id):
                for one in hold.in_progress:
                    available = available + one.resources
        except Exception as error:
            self._on_failure(agent_id, error)
            return None
        kept = self._holds.total_held(agent_id)
        if not covers(available.scalars, kept):
            return None
        return _AgentState(agent, withhold(available, kept))


def _can_host(contender: Contender, agent: AgentRow, bundle: Bundle) -> bool:
    """Return whether the agent could host the contender's bundle if it were empty."""
    return (
        agent.active
        and agent.total.contains(bundle.resources)
        and (contender.gpu_capable or "gpus" not in agent.total.plain.scalars)
        and contender.allows(agent.agent_id, agent.host)
    )
