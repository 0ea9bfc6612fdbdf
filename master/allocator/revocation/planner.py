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
from master.allocator.headroom import Room
from master.allocator.revocation.guarantees import Guarantees
from master.allocator.revocation.holds import Holds
from master.allocator.revocation.needs import Bundle, Demand
from master.allocator.revocation.quantities import (
    add,
    common,
    covers,
    keep_back,
    less,
    repeated,
    times,
)
from master.allocator.revocation.spare import Spare
from master.allocator.revocation.victim_selection import Choice, Chooser, OnFailure
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow, ClusterView, Tenant
from mesos_py.policy import is_under
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY

# Maximum victim searches per round; takes about 0.1 s.
_LOOKS: Final = 500
# Maximum agent and bundle pairs scanned per round; takes about as long.
_STEPS: Final = 25_000
# Stop searching at this number of candidate agents, plus two per needed bundle.
_ENOUGH: Final = 100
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
class Taking:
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

    room: Room
    strict: Callable[[Contender, Tenant, bool], bool]
    old_enough: Callable[[Tenant], bool]
    cap: float


@dataclass(frozen=True, slots=True)
class Scene:
    """The cluster state for a round; `agents` is the subset to examine."""

    view: ClusterView
    agents: Sequence[AgentRow]
    guarantees: Guarantees
    holds: Holds


@dataclass(slots=True)
class _Place:
    """An agent's simulated state during a round.

    `available` is unclaimed once the chosen victims have ended. `own` is currently on offer to the
    framework being served.
    """

    agent: AgentRow
    room: Resources
    own: Resources = EMPTY
    taken: set[str] = field(default_factory=set)
    offers_taken: set[tuple[str, str]] = field(default_factory=set)

    def in_all(self) -> Resources:
        return self.room + self.own if self.own else self.room

    def use(self, resources: Resources) -> None:
        """Consume resources for the current claim, using its own offers first."""
        left = self.in_all() - resources
        self.own = common(self.own, left)
        self.room = left - self.own


class Round:
    """One revocation round, which collects its result in `takings`.

    The round is `exhausted` once its search budget is spent, even if needs remain unmet.
    """

    def __init__(
        self, scene: Scene, spare: Spare, chooser: Chooser, rules: Rules, on_failure: OnFailure
    ) -> None:
        self._view = scene.view
        self._agents = scene.agents
        self._by_id = {agent.agent_id: agent for agent in scene.agents}
        self._guarantees = scene.guarantees
        self._holds = scene.holds
        self._spare = spare
        self._chooser = chooser
        self._rules = rules
        self._on_failure = on_failure
        self._places: dict[str, _Place | None] = {}
        for hold in scene.holds:
            spare.use(hold.left())
            agent = self._by_id.get(hold.agent_id)
            if agent is not None:
                rules.room.assume(hold.role, agent, hold.left())
        # The quota deficit before the current claim was served.
        self._deficit: Mapping[str, int] = {}
        self._spent = 0.0
        self._looks = self._steps = 0
        self.takings: list[Taking] = []

    @property
    def exhausted(self) -> bool:
        return self._looks >= _LOOKS or self._steps >= _STEPS

    def in_progress(self, agent_id: str, tenant: Tenant, task_ids: Iterable[str]) -> None:
        """Account for an ongoing revocation as if its resources were already released."""
        self._spare.take(tenant)
        place = self._place(agent_id)
        if place is not None:
            self._assume(place.agent, [tenant], -1)
            self._mark(place, tenant, task_ids)

    def _mark(self, place: _Place, tenant: Tenant, task_ids: Iterable[str]) -> None:
        place.taken.update(task_ids)
        if not task_ids:
            place.offers_taken.add((tenant.framework_id, tenant.role))

    def serve(self, claim: Claim, held: Mapping[str, int]) -> bool:
        """Plan revocations for one claim. Return False if some of its needs stay unmet."""
        offers = self._with_own_offers(claim.contender)
        mine: dict[str, int] = {}
        for agent, offer in offers:
            add(mine, offer.resources.scalars)
            self._assume(agent, [offer], -1)
        self._spare.use(mine, -1)
        self._deficit = self._rules.room.quota.deficit()
        try:
            return self._serve(claim, less(held, mine))
        finally:
            self._spare.use(mine)
            for agent, offer in offers:
                self._assume(agent, [offer], 1)
            for place in self._places.values():
                if place is not None:
                    place.own = EMPTY

    def _with_own_offers(self, contender: Contender) -> list[tuple[AgentRow, Tenant]]:
        """Count the contender's outstanding offers as available to it, and return them."""
        mine = []
        for agent in self._agents:
            place = self._place(agent.agent_id)
            if place is None:
                continue
            for offer in self._view.on_offer(agent.agent_id):
                if (offer.framework_id, offer.role) == (contender.framework_id, contender.role):
                    place.own = place.own + offer.resources
                    mine.append((agent, offer))
        return mine

    def _serve(self, claim: Claim, has: dict[str, int]) -> bool:
        lacking = dict(claim.demand.lacking(has))
        for hold in self._holds:
            if hold.is_for(claim.contender):
                add(has, hold.left())
                for bundle in hold.bundles:
                    lacking[bundle] = lacking.get(bundle, 0) - 1
        here: dict[str, Taking] = {}
        served = True
        for bundle, count in lacking.items():
            if count <= 0:
                continue
            if self.exhausted:
                served = False
                break
            able = self._able(claim.contender, bundle)
            left = count - self._from_free(claim.contender, able, bundle, count, here)
            add(has, bundle.resources.scalars, count - left)
            if left:
                left -= self._from_others(claim, able, bundle, left, has, here)
            served = served and not left
        for taking in here.values():
            self._tighten(taking)
            if taking.victims:
                self.takings.append(taking)
        return served

    def _able(self, contender: Contender, bundle: Bundle) -> list[AgentRow]:
        """Return the agents that could host the bundle if they were empty."""
        self._steps += 1 if bundle.agent_id else len(self._agents)
        if bundle.agent_id:
            agent = self._by_id.get(bundle.agent_id)
            return [agent] if agent is not None and _suits(contender, agent, bundle) else []
        return [agent for agent in self._agents if _suits(contender, agent, bundle)]

    # --- Free resources --------------------------------------------------------------------------

    def _from_free(
        self,
        contender: Contender,
        agents: Iterable[AgentRow],
        bundle: Bundle,
        count: int,
        here: dict[str, Taking],
    ) -> int:
        """Place up to `count` bundles on free resources and return how many fit.

        These resources are held only on agents where the claim also has victims.
        """
        found = 0
        for agent in agents:
            place = self._place(agent.agent_id)
            if found == count:
                break
            room = place.in_all() if place is not None else EMPTY
            if place is None or not room.contains(bundle.resources):
                continue
            usable = self._usable(contender, agent, room)
            fitting = min(count - found, times(usable, bundle.resources))
            if fitting:
                amounts = repeated(bundle.resources, fitting).scalars
                self._spare.use(amounts)
                if not self._spare.keeps_promises():
                    self._spare.use(amounts, -1)
                    continue
                place.use(repeated(bundle.resources, fitting))
                self._rules.room.assume(contender.role, agent, amounts)
                found += fitting
                taking = here.setdefault(agent.agent_id, Taking(contender, agent))
                taking.bundles += [bundle] * fitting
        return found

    # --- Resources of other frameworks -----------------------------------------------------------

    def _from_others(
        self,
        claim: Claim,
        agents: Sequence[AgentRow],
        bundle: Bundle,
        count: int,
        has: dict[str, int],
        here: dict[str, Taking],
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
            if entitled != (entitled := self._is_entitled(contender, bundle, has)):
                queue = []
                # Save half the budget for re-evaluation: each victim changes the other costs.
                enough = min(_ENOUGH + 2 * (count - found), (_LOOKS - self._looks) // 2)
                for number, agent in enumerate(agents):
                    if queue and len(queue) >= enough:
                        break
                    self._queue(queue, contender, agent, bundle, number, found, entitled)
            best = self._best(queue, contender, agents, bundle, found, entitled)
            if best is None:
                break
            number, choice = best
            share = sum(self._chooser.share(one) for one in choice.victims if one.task_id)
            if self._spent and self._spent + share > self._rules.cap:
                break
            self._spent += share
            self._take(contender, agents[number], bundle, choice, here)
            add(has, bundle.resources.scalars)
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
        place = self._place(agent.agent_id)
        if place is None or self.exhausted:
            return None
        self._looks += 1
        # The bundle's resources will not be available to other frameworks.
        self._spare.use(bundle.resources.scalars)
        deficit = self._deficit if entitled else {}
        try:
            # Only what was revoked here may bypass a deficit: nothing is held elsewhere.
            withheld = self._withheld(contender, place, deficit if place.taken else {})
            found = self._chooser.choose(
                bundle.resources,
                keep_back(place.in_all(), withheld),
                self._within_limits(contender, agent, bundle, self._candidates(contender, place)),
                lambda tenant: self._rules.strict(contender, tenant, entitled),
            )
            if found is None:
                return None
            if not self._spare.keeps_promises(found.victims):
                return None
            room = place.in_all()
            for tenant in found.victims:
                room = room + tenant.resources
            self._assume(agent, found.victims, -1)
            try:
                with self._rules.room.quota.tolerating(deficit):
                    usable = self._usable(contender, agent, room)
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
        if refusals and blocked_until(refusals, room, self._chooser.now_s) is not None:
            return None
        return found

    def _withheld(
        self, contender: Contender, place: _Place, deficit: Mapping[str, int]
    ) -> dict[str, int]:
        with self._rules.room.quota.tolerating(deficit):
            return self._rules.room.withheld(contender.role, place.agent, place.in_all())

    def _within_limits(
        self, contender: Contender, agent: AgentRow, bundle: Bundle, tenants: Iterable[Tenant]
    ) -> Iterable[Tenant]:
        """Drop tenants outside a limit that blocks the bundle: revoking them cannot help."""
        limited = [
            cap.role
            for name, cap in self._rules.room.caps(contender.role, agent).items()
            if cap.role and cap.most < bundle.resources.scalars.get(name, 0)
        ]
        if not limited:
            return tenants
        return (one for one in tenants if all(is_under(one.role, role) for role in limited))

    def _candidates(self, contender: Contender, place: _Place) -> Iterable[Tenant]:
        agent_id = place.agent.agent_id
        for tenant in self._view.on_offer(agent_id):
            holder = tenant.framework_id, tenant.role
            if (
                tenant.framework_id != contender.framework_id
                and not tenant.short
                and holder not in place.offers_taken
                and self._rules.old_enough(tenant)
            ):
                yield tenant
        for tenant in self._view.tenants(agent_id):
            if (
                tenant.framework_id != contender.framework_id
                and not tenant.short
                and tenant.task_id not in place.taken
            ):
                yield tenant

    def _may_come_back(self, contender: Contender, agent: AgentRow, bundle: Bundle) -> bool:
        """Return whether the bundle would fit if the agent's recent offers were declined."""
        place = self._place(agent.agent_id)
        young = [
            one
            for one in self._view.on_offer(agent.agent_id)
            if one.framework_id != contender.framework_id
            and not one.short
            and not self._rules.old_enough(one)
        ]
        if place is None or not young:
            return False
        room = keep_back(place.in_all(), self._withheld(contender, place, {}))
        for one in young:
            room = room + one.resources
        return room.contains(bundle.resources)

    def _take(
        self,
        contender: Contender,
        agent: AgentRow,
        bundle: Bundle,
        choice: Choice,
        here: dict[str, Taking],
    ) -> None:
        place = self._place(agent.agent_id)
        assert place is not None, "victims chosen on an unknown agent"
        taking = here.setdefault(agent.agent_id, Taking(contender, agent))
        taking.bundles.append(bundle)
        if not taking.victims:
            taking.withheld = self._withheld(contender, place, {})
            taking.in_deficit = bool(self._deficit)
        for tenant in choice.victims:
            self._spare.take(tenant)
            taking.victims.append((self._chooser.cost(tenant) or 0.0, tenant))
            self._mark(place, tenant, [tenant.task_id] if tenant.task_id else [])
            place.room = place.room + tenant.resources
        place.use(bundle.resources)
        self._spare.use(bundle.resources.scalars)
        self._assume(agent, choice.victims, -1)
        self._rules.room.assume(contender.role, agent, bundle.resources.scalars)

    def _assume(self, agent: AgentRow, tenants: Iterable[Tenant], sign: int) -> None:
        for tenant in tenants:
            self._rules.room.assume(
                tenant.role, agent, tenant.resources.scalars, sign, short=tenant.short
            )

    def _usable(self, contender: Contender, agent: AgentRow, room: Resources) -> Resources:
        """Return the part of the given resources that could be offered to the contender."""
        rules = self._rules.room
        enough = rules.is_enough(agent, room)
        usable = rules.part(contender, agent, room, enough=enough).resources
        wanted = not contender.min_free or any(map(usable.contains, contender.min_free))
        return usable if wanted else EMPTY

    def _tighten(self, taking: Taking) -> None:
        """Drop victims that later choices made unnecessary, most expensive first."""
        place = self._place(taking.agent.agent_id)
        assert place is not None, "victims chosen on an unknown agent"
        for item in sorted(
            taking.victims, key=lambda one: (-one[0], one[1].since_s, one[1].task_id)
        ):
            tenant = item[1]
            if place.room.contains(tenant.resources) and self._fits_beside(taking, place, tenant):
                place.room = place.room - tenant.resources
                taking.victims.remove(item)
                self._spare.take(tenant, -1)
                self._assume(taking.agent, [tenant], 1)
                place.taken.discard(tenant.task_id)
                self._spent -= self._chooser.share(tenant) if tenant.task_id else 0.0

    def _fits_beside(self, taking: Taking, place: _Place, tenant: Tenant) -> bool:
        """Check that the rules still allow the planned bundles if the tenant stays."""
        rules, role, agent = self._rules.room, taking.contender.role, taking.agent
        planned: dict[str, int] = {}
        for bundle in taking.bundles:
            add(planned, bundle.resources.scalars)
        room = place.in_all() - tenant.resources + Resources(planned)
        rules.assume(role, agent, planned, -1)
        self._assume(agent, [tenant], 1)
        try:
            with rules.quota.tolerating(self._deficit):
                usable = less(room.scalars, rules.withheld(role, agent, room))
            return rules.is_enough(agent, room) and covers(usable, planned)
        finally:
            self._assume(agent, [tenant], -1)
            rules.assume(role, agent, planned)

    def _is_entitled(self, contender: Contender, bundle: Bundle, has: Mapping[str, int]) -> bool:
        """Return whether one more bundle stays within the contender's guarantee."""
        guarantee = self._guarantees.of(contender.framework_id, contender.role)
        concerned = [name for name in bundle.resources.scalars if name in guarantee]
        return bool(concerned) and all(
            has.get(name, 0) + bundle.resources.scalars[name] <= guarantee[name]
            for name in concerned
        )

    # --- Agents ----------------------------------------------------------------------------------

    def _place(self, agent_id: str) -> _Place | None:
        """Return the agent's simulated state, or None if it cannot be used in this round."""
        if agent_id not in self._places:
            self._places[agent_id] = self._opened(agent_id)
        return self._places[agent_id]

    def _opened(self, agent_id: str) -> _Place | None:
        agent = self._by_id.get(agent_id)
        if agent is None:
            return None
        try:
            room = self._view.free(agent_id)
            for hold in self._holds.on(agent_id):
                for one in hold.in_progress:
                    room = room + one.resources
        except Exception as error:
            self._on_failure(agent_id, error)
            return None
        kept = self._holds.kept(agent_id)
        if not covers(room.scalars, kept):
            return None
        return _Place(agent, keep_back(room, kept))


def _suits(contender: Contender, agent: AgentRow, bundle: Bundle) -> bool:
    """Return whether the agent could host the contender's bundle if it were empty."""
    return (
        agent.active
        and agent.total.contains(bundle.resources)
        and (contender.gpu_capable or "gpus" not in agent.total.plain.scalars)
        and contender.allows(agent.agent_id, agent.host)
    )
