"""Decide when to run revocation rounds, and keep the state between them.

The state covers how long needs have been unmet, ongoing revocations, holds and cooldowns. There is
no overhead while no framework declares needs.
"""

from __future__ import annotations

import copy
import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Final, TypeAlias

from master.allocator.headroom import Headroom
from master.allocator.placement import can_host
from master.allocator.revocation import need_reasons, recheck
from master.allocator.revocation.due_offers import DueOffers
from master.allocator.revocation.fair_policy import FairPolicy
from master.allocator.revocation.guarantees import Guarantees
from master.allocator.revocation.holds import Hold
from master.allocator.revocation.large_work import Inputs, LargeWork, Policy, Waiting
from master.allocator.revocation.needs import Bundle, Demand, UnmetNeeds, allocated, demands
from master.allocator.revocation.planner import Round
from master.allocator.revocation.progress import Pair, Progress, remove_if
from master.allocator.revocation.quantities import Quantities, add, covers, repeated, subtract
from master.allocator.revocation.reach import Reach, ReachIndex
from master.allocator.revocation.replacements import Replacements
from master.allocator.revocation.rights import Scope
from master.allocator.revocation.round_types import Claim, RoundInput, Rules
from master.allocator.revocation.spare import Spare
from master.allocator.revocation.victim_selection import VictimSelector
from master.allocator.revocation.window import Window
from master.allocator.roles import Contender, Roster
from master.allocator.sorter import OnFailure, Shares, Sorter
from mesos_py.allocation import (
    AgentRow,
    AllocatorOptions,
    ClusterView,
    FrameworkRow,
    Refusal,
    Revocation,
    Tenant,
)
from mesos_py.errors import InvalidValue
from mesos_py.victims import OFF, POLICIES, VictimPolicy

# Whether the contender may preempt the tenant regardless of the needs of the tenant's framework.
Outranks: TypeAlias = Callable[[Contender, Tenant], bool]

# Maximum distinct bundles that choose the agents of a round.
_MAX_BUNDLE_KINDS: Final = 20
# Maximum exponential backoff after unsuccessful rounds, in intervals.
_MAX_BACKOFF: Final = 8.0
# Lower bound on the interval between rounds.
_MIN_INTERVAL_S: Final = 0.05
# Maximum delay for a postponed framework.
_MAX_WAIT_S: Final = 600.0
# Maximum roles remembered per framework, including former ones.
_MAX_FORMER_ROLES: Final = 32
# Maximum claims served per round; the rest wait for the next.
_MAX_CLAIMS: Final = 20
_NOTHING: Quantities = {}


@dataclass(slots=True)
class _Shortfall:
    """When a contender's needs became unmet, and the backoff for its next round."""

    since_s: float
    next_s: float
    wait_s: float
    was_unserved: bool = False


def policy_of(options: AllocatorOptions) -> VictimPolicy | None:
    """Return the victim policy, or None if revocation is off. Raises InvalidValue if unknown."""
    if options.victims == OFF:
        return None
    policy = options.victim_policy or POLICIES.get(options.victims)
    if policy is None:
        known = ", ".join(sorted({*POLICIES, OFF}))
        raise InvalidValue("victims", options.victims, f"is unknown; built-in policies: {known}")
    return policy


def _ignore(framework_id: str, error: Exception) -> None:
    """Ignore a failure that the next cycle records."""


class Revoker:
    """The scheduler of revocation rounds for frameworks with unmet needs.

    Call `begin_cycle` before each allocation cycle and `plan` after it.
    """

    def __init__(
        self,
        options: AllocatorOptions,
        roster: Roster,
        agents: Mapping[str, AgentRow],
        open_agents: Collection[str] = (),
    ) -> None:
        """Create a revoker. `open_agents` is a live view of the agents with free resources."""
        self._options = options
        self._policy = policy_of(options)
        self._interval_s = max(_MIN_INTERVAL_S, options.revocation_interval_s)
        self._roster = roster
        self._agents = agents
        self.reach_index = ReachIndex(agents, roster)
        self._window = Window(agents, open_agents)
        # The engine sets these: who has priority over whom, and who is not admitted.
        self.has_priority: Callable[[Contender, Contender], bool] = lambda *_: False
        self.unadmitted: Collection[str] = ()
        self.progress = Progress(options)
        self.large_work = LargeWork(options, agents, self.progress.holds)
        self._replacements = Replacements(self.progress.holds, self._can_host)
        self.due_offers = DueOffers(roster)
        # By agent, the frameworks whose transactions wait for what their victims free.
        self.preempting: dict[str, Collection[Pair]] = {}
        # Declared needs, by framework and role.
        self._demands: dict[str, dict[str, Demand]] = {}
        # Includes former roles, under which a framework may still have tasks.
        self._roles: dict[str, dict[str, None]] = {}
        self._shortfalls: dict[Pair, _Shortfall] = {}
        # (retry time, next delay) for frameworks that did not use resources revoked for them.
        self._waits: dict[Pair, tuple[float, float]] = {}
        # Frameworks whose needs changed since the last cycle.
        self._needs_changed: set[str] = set()
        # Claims that the last round did not reach.
        self._left_over: set[Pair] = set()
        # Unmet bundle counts at the last cycle, and contenders that have declined since.
        self._unmet_counts: dict[Pair, int] = {}
        self._refused: set[Pair] = set()
        # Contenders whose shortfall grew and that have not declined since.
        self._ignoring_filters: set[Pair] = set()
        # Current unmet needs, and the contenders whose shortfall just grew.
        self.wanted: dict[Contender, UnmetNeeds] = {}
        self.newly_unmet: list[Contender] = []
        self._round_s = self._recheck_s = -math.inf
        self._now_s = -math.inf

    # --- Events ----------------------------------------------------------------------------------

    def update(self, row: FrameworkRow) -> bool:
        """Record the framework's needs and return whether they changed."""
        found = demands(row)
        before = self._demands.get(row.framework_id, {})
        former = self._roles.setdefault(row.framework_id, {})
        former.update(dict.fromkeys(row.roles))
        while len(former) > max(_MAX_FORMER_ROLES, len(row.roles)):
            del former[next(role for role in former if role not in row.roles)]
        for role in row.roles:
            shortfall = self._shortfalls.get((row.framework_id, role))
            if shortfall is not None:
                shortfall.next_s, shortfall.wait_s = -math.inf, self._interval_s
        if found:
            self._demands[row.framework_id] = found
        else:
            self._demands.pop(row.framework_id, None)
        if found == before:
            return False
        self._needs_changed.add(row.framework_id)
        for role in row.roles:
            self._waits.pop((row.framework_id, role), None)
        return True

    def forget(self, framework_id: str) -> None:
        """Drop a removed framework and cancel the revocations made for it."""
        self._demands.pop(framework_id, None)
        self._roles.pop(framework_id, None)
        self._needs_changed.discard(framework_id)
        self.progress.forget_framework(framework_id)
        remove_if(self._shortfalls, lambda key: key[0] == framework_id)
        remove_if(self._unmet_counts, lambda key: key[0] == framework_id)
        remove_if(self._waits, lambda key: key[0] == framework_id)
        self._left_over = {key for key in self._left_over if key[0] != framework_id}

    def reach(self) -> Reach:
        """Return the index of where needs can run."""
        return self.reach_index.at(self._now_s)

    def ended(self, revocation: Revocation, freed: bool) -> None:
        """Record that the master has ended a revocation."""
        self.progress.ended(revocation, freed)
        victim = self._roster.contender(revocation.framework_id, revocation.role)
        if freed and revocation.task_ids and victim is not None:
            self.large_work.revoked(victim, self._now_s)

    def refused(self, refusal: Refusal) -> None:
        """Record a decline, and back off if it returned resources revoked for the framework."""
        self._refused.add((refusal.framework_id, refusal.role))
        if self.progress.refused(refusal):
            self._postpone((refusal.framework_id, refusal.role))

    # --- Start of a cycle ------------------------------------------------------------------------

    def begin_cycle(self, view: ClusterView, now_s: float, on_failure: OnFailure) -> list[str]:
        """Refresh unmet needs, release stale holds and return the IDs of affected agents."""
        self._now_s = now_s
        lacking = self._find_unmet(view, on_failure)
        self._track_shortfalls(lacking)
        waiting = self.waiting_needs(view, on_failure)
        self._start_shortfalls(waiting, now_s)
        fair: FairPolicy | None = None

        def policy() -> FairPolicy:
            return fair or self._fair_policy(view, on_failure)

        self.wanted = {}
        if lacking:
            fair = self._fair_policy(view, on_failure)
            self.wanted = self._entitled_to(view, lacking, fair.guarantees, on_failure)
        progress = self.progress
        if progress:
            wanted = self._still_lacking(lacking, policy)
            for key in progress.expire(view, now_s, wanted, self._needs_changed, on_failure):
                self._postpone(key)
        self._needs_changed.clear()
        self.hold_for_large_work(view, now_s, waiting, policy)
        released, progress.released = progress.released, {}
        return [agent_id for agent_id in released if agent_id in self._agents]

    def _still_lacking(
        self, lacking: Waiting, policy: Callable[[], FairPolicy]
    ) -> dict[Pair, Mapping[Bundle, int]]:
        """Return the unmet needs for which holds may go on."""
        holds = self.progress.holds
        revoking = {(hold.framework_id, hold.role) for hold in holds if hold.in_progress}
        found = {}
        for one, unmet in lacking.items():
            found[pair := (one.framework_id, one.role)] = unmet
            if pair in revoking:
                found[pair] = recheck.still_owed(one, unmet, holds, policy())
        return found

    def is_recheck_due(self, now_s: float) -> bool:
        """Return whether to check the ongoing revocations again, and note the time if so."""
        is_open = any(hold.in_progress or hold.excused for hold in self.progress.holds)
        if now_s < self._recheck_s or not is_open:
            return False
        self._recheck_s = now_s + self._interval_s
        return True

    def hold_for_large_work(
        self, view: ClusterView, now_s: float, waiting: Waiting, policy: Callable[[], Policy]
    ) -> None:
        """Update the holds for gangs and large tasks, adding to `progress.released`."""
        progress, large = self.progress, self.large_work
        progress.release_unusable(self._is_usable)
        for key in progress.update_gangs(view, now_s, waiting):
            self._postpone(key)
        large.update(
            Inputs(
                view,
                now_s,
                waiting,
                self._roster.all_contenders,
                self._demand_of,
                self.reach,
                policy,
            )
        )
        progress.released.update(large.changed)
        large.changed.clear()
        units = (*progress.gangs, *large.units.values())
        self.due_offers.update(waiting, units, now_s, can_backfill=bool(large.units))

    def keep_freed(
        self,
        view: ClusterView,
        now_s: float,
        agent_ids: Collection[str],
        claimant: Contender | None,
    ) -> None:
        """Hold what frameworks have just freed, before a transaction or (with None) a cycle."""
        if self._policy is None or not self._demands or self._roster.is_alone():
            return
        self._now_s = max(self._now_s, now_s)
        contenders = [one for each in self._demands for one in self._roster.contenders_of(each)]
        # Unless there is a hold, a cycle serves the needs of those that take offers first.
        is_raced = claimant is not None or bool(self.progress.holds.waiting)
        released = {
            one: amounts
            for one, amounts in self._replacements.released(view, contenders).items()
            if one is not claimant and (is_raced or not one.contending)
        }
        if released and agent_ids and not self._turn_needs_headroom():
            waiting = self.waiting_needs(view, _ignore)
            policy = self.hold_policy(view, _ignore)
            agent_ids = [each for each in agent_ids if each not in self.preempting]
            for hold in self._replacements.holds(view, now_s, released, waiting, agent_ids, policy):
                self.progress.track(hold, (), now_s)

    def _turn_needs_headroom(self) -> bool:
        """Return whether a turn may depend on what is freed on other agents than its own."""
        return any(unit.is_turn for unit in self.large_work.units.values()) and any(
            role.policy.guarantee for role in self._roster.roles.values()
        )

    def allocated_to(self, view: ClusterView, pair: Pair) -> Quantities:
        """Return what a framework's tasks and executors hold in a role."""
        contender = self._roster.contender(*pair)
        return _NOTHING if contender is None else allocated(view, contender)

    def hold_policy(self, view: ClusterView, on_failure: OnFailure) -> Policy:
        """Return the rules that decide which large work gets a hold."""
        return self._fair_policy(view, on_failure)

    def _fair_policy(self, view: ClusterView, on_failure: OnFailure) -> FairPolicy:
        return FairPolicy(
            view,
            self._roster,
            self._demands,
            self.guarantees(view, on_failure, by_demand=True),
            self.reach(),
            Shares(view.cluster_total(), self._options.unfair),
            self.has_priority,
            self._policy is not None,
            self.unadmitted,
        )

    def _can_host(self, contender: Contender, bundle: Bundle, agent_id: str) -> bool:
        agent = self._agents.get(agent_id)
        return agent is not None and can_host(contender, bundle, agent, self.reach().reservations)

    def _is_usable(self, hold: Hold) -> bool:
        owner = self._roster.contender(hold.framework_id, hold.role)
        return owner is not None and self._can_host(owner, hold.bundles[0], hold.agent_id)

    def _demand_of(self, contender: Contender) -> Demand | None:
        return self._demands.get(contender.framework_id, {}).get(contender.role)

    def preview(self, view: ClusterView, now_s: float) -> dict[Contender, UnmetNeeds]:
        """Return what `wanted` would be in a cycle that started now, without changing state."""
        trial = copy.copy(self)
        trial._ignoring_filters, trial._refused = set(self._ignoring_filters), set(self._refused)
        lacking = trial._find_unmet(view, _ignore)
        trial._track_shortfalls(lacking)
        return trial._entitled_to(view, lacking, self.guarantees(view, by_demand=True), _ignore)

    def _track_shortfalls(self, lacking: Mapping[Contender, Mapping[Bundle, int]]) -> None:
        """Find contenders whose shortfall grew without a decline.

        They have lost resources, so their older decline filters no longer reflect their demand.
        """
        counts = {
            (one.framework_id, one.role): sum(unmet.values()) for one, unmet in lacking.items()
        }
        self.newly_unmet = [
            one
            for one in lacking
            if (key := (one.framework_id, one.role)) not in self._refused
            and counts[key] > self._unmet_counts.get(key, 0)
        ]
        self._ignoring_filters |= {(one.framework_id, one.role) for one in self.newly_unmet}
        self._ignoring_filters &= counts.keys() - self._refused
        self._unmet_counts = counts
        self._refused.clear()

    def _entitled_to(
        self,
        view: ClusterView,
        lacking: Mapping[Contender, Mapping[Bundle, int]],
        guarantees: Guarantees,
        on_failure: OnFailure,
    ) -> dict[Contender, UnmetNeeds]:
        """Restrict each contender's unmet needs to its remaining share."""
        found = {}
        for one, unmet in lacking.items():
            if not one.contending:
                continue
            try:
                held = view.held(one.framework_id, one.role)
            except Exception as error:
                on_failure(one.framework_id, error)
                continue
            left = subtract(guarantees.of(one.framework_id, one.role), held)
            maximum: dict[str, int] = {}
            for bundle, count in unmet.items():
                add(maximum, bundle.resources.scalars, count)
            maximum = {name: min(milli, left.get(name, 0)) for name, milli in maximum.items()}
            bundles = [
                bundle
                for bundle, count in unmet.items()
                if covers(maximum, repeated(bundle.resources, count if bundle.gang else 1).scalars)
            ]
            if bundles:
                ignore_filters = (one.framework_id, one.role) in self._ignoring_filters
                found[one] = UnmetNeeds(bundles, maximum, ignore_filters)
        return found

    def _find_unmet(self, view: ClusterView, on_failure: OnFailure) -> Waiting:
        """Return the needs that neither tasks nor offers cover, unless revocation is off."""
        if self._policy is None:
            return {}
        return self._uncovered(lambda one: view.held(one.framework_id, one.role), on_failure)

    def waiting_needs(self, view: ClusterView, on_failure: OnFailure) -> Waiting:
        """Return the needs of active frameworks that their tasks and executors do not cover."""
        return self._uncovered(lambda one: allocated(view, one), on_failure)

    def _uncovered(self, held: Callable[[Contender], Quantities], on_failure: OnFailure) -> Waiting:
        found: dict[Contender, Mapping[Bundle, int]] = {}
        for framework_id, by_role in self._demands.items():
            for role, demand in by_role.items():
                contender = self._roster.contender(framework_id, role)
                if contender is None or not (contender.contending or contender.watching):
                    continue
                try:
                    lacking = demand.lacking(held(contender))
                except Exception as error:
                    on_failure(framework_id, error)
                    continue
                if lacking:
                    found[contender] = lacking
        return found

    def _start_shortfalls(self, waiting: Waiting, now_s: float) -> None:
        """Record when each framework's needs became unmet."""
        keys = {(one.framework_id, one.role): None for one in (waiting if self._policy else ())}
        remove_if(self._shortfalls, lambda key: key not in keys)
        for key in keys:
            if key not in self._shortfalls:
                self._shortfalls[key] = _Shortfall(now_s, -math.inf, self._interval_s)

    def _postpone(self, key: Pair) -> None:
        """Delay revocation for a contender with exponential backoff, until its needs change."""
        wait_s = self._waits.get(key, (0.0, self._interval_s))[1]
        wait_s = max(wait_s, self._options.revocation_hold_s)
        self._waits[key] = self._now_s + wait_s, min(2 * wait_s, _MAX_WAIT_S)

    # --- End of a cycle --------------------------------------------------------------------------

    def next_wake_s(self) -> float | None:
        """Return the next time at which a hold changes or a round may be due."""
        deadlines = list(self.hold_deadlines_s())
        if not deadlines and not self._shortfalls:
            return None
        deadlines += [self._due_s(key, shortfall) for key, shortfall in self._shortfalls.items()]
        # Past deadlines were handled in this cycle; avoid a busy loop.
        after = [
            at_s if at_s > self._now_s else self._now_s + self._interval_s for at_s in deadlines
        ]
        return min(after, default=None)

    def hold_deadlines_s(self) -> Iterator[float]:
        """Yield the times at which a hold of any kind may change."""
        yield from self.progress.deadlines_s()
        yield from self.due_offers.deadlines_s()
        if self._recheck_s > self._now_s:
            yield self._recheck_s
        if self.large_work.wake_s < math.inf:
            yield self.large_work.wake_s

    def _due_s(self, key: Pair, shortfall: _Shortfall) -> float:
        return max(
            shortfall.since_s + self._options.revocation_patience_s,
            shortfall.next_s,
            self._round_s + self._interval_s,
            self._waits.get(key, (-math.inf, 0.0))[0],
        )

    def plan(
        self,
        view: ClusterView,
        now_s: float,
        order: Callable[[], Sorter],
        headroom: Callable[[], Headroom],
        outranks: Outranks,
        on_failure: OnFailure,
    ) -> list[Revocation]:
        """Run a round if one is due, and return the new revocations."""
        self._now_s = now_s
        # A round would count on cancelled revocations. The master's answer starts another cycle.
        if self._policy is None or not self._demands or self.progress.is_cancelling:
            return []
        lacking = self.waiting_needs(view, on_failure)
        self._start_shortfalls(lacking, now_s)
        due = {
            one
            for one, unmet in lacking.items()
            if self._is_due(one, now_s) and not self._is_covered(one, unmet)
        }
        due -= self._preemptors()
        if not due:
            return []
        wanted = ((one, *each) for one in lacking if one in due for each in lacking[one].items())
        kinds = list(islice(wanted, _MAX_BUNDLE_KINDS))
        required = [hold.agent_id for hold in self.progress.holds.all()]
        required += (bundle.agent_id for one in lacking for bundle in lacking[one])
        window = self._window.select(view, self.reach(), kinds, required)
        # Serve claims left over from the last round first, to avoid starvation.
        ranked = order().walk(frozenset(one for one in lacking if one.contending))
        unranked = (one for one in lacking if not one.contending)
        claimants = [one for one in (*ranked, *unranked) if one in due]
        claimants.sort(key=lambda one: (one.framework_id, one.role) not in self._left_over)
        results: dict[Contender, tuple[bool, float]] = {}

        def attempt(shares: Guarantees, scope: Scope) -> Round:
            inputs = RoundInput(view, window, shares, self.progress.holds)
            planned = self._round(inputs, now_s, headroom(), outranks, on_failure)
            for one in claimants[:_MAX_CLAIMS]:
                if planned.exhausted:
                    break
                retry_s = results[one][1] if one in results else math.inf
                served = self._serve(planned, self._claim_of(one, scope), view, on_failure)
                results[one] = served, min(retry_s, planned.retry_s)
            return planned

        shares = self.guarantees(view, on_failure, by_demand=True)
        # What a claim took beyond its own share could be revoked again for another one.
        planned = attempt(shares, Scope.OWN_SHARE if len(lacking) > 1 else Scope.ALL)
        while not (planned.plans or planned.exhausted) and planned.next_scope:
            planned = attempt(shares, planned.next_scope)
        if not (planned.plans or planned.exhausted) and shares.has_redistributed:
            # A guarantee holds even against frameworks that are within their larger share.
            planned = attempt(self.guarantees(view, on_failure), Scope.ROLE_SHARE)
        for one, (served, retry_s) in results.items():
            self._back_off(one, served, planned.exhausted, retry_s)
        self._left_over = {(one.framework_id, one.role) for one in claimants if one not in results}
        found = [one for plans in planned.plans for one in self.progress.begin(plans, now_s)]
        if found:
            self._round_s = now_s
            self.progress.note_baselines(partial(self.allocated_to, view))
        return found

    def _preemptors(self) -> set[Contender]:
        """Return the contenders for which a round would duplicate their own preemptions."""
        pairs = {pair for claimants in self.preempting.values() for pair in claimants}
        return {one for pair in pairs if (one := self._roster.contender(*pair)) is not None}

    def _claim_of(self, one: Contender, scope: Scope) -> Claim:
        waited_s = self._now_s - self._shortfalls[one.framework_id, one.role].since_s
        patient = waited_s < 2 * self._options.revocation_patience_s
        return Claim(one, self._demands[one.framework_id][one.role], patient, scope)

    def _serve(
        self, planned: Round, claim: Claim, view: ClusterView, on_failure: OnFailure
    ) -> bool:
        contender = claim.contender
        try:
            return planned.serve(claim, view.held(contender.framework_id, contender.role))
        except Exception as error:
            on_failure(contender.framework_id, error)
            return False

    def _back_off(self, one: Contender, served: bool, exhausted: bool, retry_s: float) -> None:
        shortfall = self._shortfalls[one.framework_id, one.role]
        shortfall.was_unserved = not served
        if served:
            shortfall.wait_s = self._interval_s
        shortfall.next_s = min(self._now_s + shortfall.wait_s, retry_s)
        if not served and not exhausted:
            shortfall.wait_s = min(2 * shortfall.wait_s, _MAX_BACKOFF * self._interval_s)

    def roles(self, framework_id: str) -> Iterable[str]:
        """Return the current and former roles in which the framework may hold resources."""
        return self._roles.get(framework_id, ())

    def guarantees(
        self, view: ClusterView, on_failure: OnFailure = _ignore, *, by_demand: bool = False
    ) -> Guarantees:
        """Compute the guarantees or, if `by_demand`, the shares that needs are served up to."""
        inputs = self._roster, view, self._options, self._demands, self.reach(), on_failure
        return Guarantees(*inputs, by_demand=by_demand)

    def total(self, framework_id: str, role: str) -> Quantities:
        """Return the framework's total needs in the role."""
        demand = self._demands.get(framework_id, {}).get(role)
        return demand.total if demand is not None else _NOTHING

    def lacks(self, framework_id: str, role: str, view: ClusterView) -> Quantities:
        """Return the framework's unmet needs in the role, as scalars."""
        held = view.held(framework_id, role)
        wanted = self.total(framework_id, role).items()
        return {name: m - held.get(name, 0) for name, m in wanted if m > held.get(name, 0)}

    def _is_covered(self, contender: Contender, lacking: Mapping[Bundle, int]) -> bool:
        """Return whether existing holds cover all of the contender's unmet needs."""
        kept: dict[Bundle, int] = {}
        for hold in self.progress.holds:
            if hold.is_for(contender):
                for bundle in hold.bundles:
                    kept[bundle] = kept.get(bundle, 0) + 1
        return all(kept.get(bundle, 0) >= count for bundle, count in lacking.items())

    def _is_due(self, contender: Contender, now_s: float) -> bool:
        key = contender.framework_id, contender.role
        return self._due_s(key, self._shortfalls[key]) <= now_s

    def _round(
        self,
        inputs: RoundInput,
        now_s: float,
        headroom: Headroom,
        outranks: Outranks,
        on_failure: OnFailure,
    ) -> Round:
        assert self._policy is not None
        view = inputs.view
        spare = Spare(list(self._roles), view, inputs.guarantees, self)
        patience_s = self._options.revocation_patience_s
        has_lost, is_in_truce = self.progress.has_lost, self.progress.is_in_truce
        planned = Round(
            inputs,
            spare,
            VictimSelector(view, spare, self._policy, now_s, on_failure),
            Rules(
                headroom,
                outranks,
                lambda one, other: has_lost(one.framework_id, other.framework_id, now_s),
                lambda one, other: is_in_truce(one.framework_id, other.framework_id, now_s),
                lambda tenant: now_s - tenant.since_s >= patience_s,
                self._options.revocation_cap,
            ),
            on_failure,
        )
        for one in self.progress:
            tenant = Tenant(one.framework_id, one.role, "", one.resources, now_s)
            planned.in_progress(one.agent_id, tenant, one.task_ids)
        return planned

    # --- Explanations ----------------------------------------------------------------------------

    def explain_needs(self, contender: Contender, view: ClusterView, now_s: float) -> list[str]:
        """Describe the holds and revocations for a framework's unmet needs, or why it has none."""
        demand, reach, holds = self._demand_of(contender), self.reach(), self.progress.holds
        if demand is None or not (contender.contending or contender.watching):
            return []
        names = {row.framework_id: row.name for row in self._roster.rows()}
        found = []
        for bundle, waiting in islice(demand.lacking(allocated(view, contender)).items(), 5):
            count = waiting if bundle.gang else 1
            if not reach.can_fit(contender, bundle, count):
                continue
            if own := need_reasons.own_holds(holds, contender, bundle, now_s):
                reasons = [own]
                if not any(hold.is_for(contender) for hold in holds):
                    # Nothing is revoked for a hold for large work.
                    reasons += self.why_not_revoked(contender, bundle, count, view, now_s)
            else:
                others = (hold for hold in holds.all() if not hold.is_for(contender))
                in_the_way = (h for h in others if self._can_host(contender, bundle, h.agent_id))
                reasons = [
                    need_reasons.others_holds(in_the_way, names),
                    *self.why_not_revoked(contender, bundle, count, view, now_s),
                ]
            found += [f"{need_reasons.subject(bundle, count)}: {why}" for why in reasons if why]
        return found

    def why_not_revoked(
        self, contender: Contender, bundle: Bundle, count: int, view: ClusterView, now_s: float
    ) -> list[str]:
        """Give the reasons why nothing is revoked for units of a need that have no hold."""
        policy = self._fair_policy(view, _ignore)
        if limit := need_reasons.limit(policy, contender, bundle, count):
            return [limit]
        if need_reasons.fits_now(policy, contender, bundle, count):
            return [need_reasons.guarantee(policy, contender, bundle, count)]
        pair = contender.framework_id, contender.role
        tried = pair in self._shortfalls and self._shortfalls[pair].was_unserved
        paused_s = self.large_work.paused_s(contender, now_s, "wasted", "turn")
        wait_s = max(paused_s, self._waits.get(pair, (now_s, 0.0))[0] - now_s)
        return [
            need_reasons.share(policy, contender, bundle, count, tried=tried or wait_s > 0),
            need_reasons.next_attempt(wait_s),
        ]
