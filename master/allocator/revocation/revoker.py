"""Decide when to run revocation rounds, and keep the state between them.

The state covers how long needs have been unmet, ongoing revocations, holds and cooldowns. There is
no overhead while no framework declares needs.
"""

from __future__ import annotations

import copy
import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final, TypeAlias

from master.allocator.free_totals import reserved_scalars
from master.allocator.headroom import Room
from master.allocator.reservations import Reservations
from master.allocator.revocation.guarantees import Guarantees
from master.allocator.revocation.needs import Bundle, Demand, Lacking, demands
from master.allocator.revocation.planner import Claim, Round, Rules, Scene
from master.allocator.revocation.progress import Pair, Progress, drop
from master.allocator.revocation.quantities import Amounts, add, covers, less
from master.allocator.revocation.spare import Spare
from master.allocator.revocation.victim_selection import Chooser
from master.allocator.roles import Contender, Roster
from master.allocator.sorter import OnFailure, Order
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
from mesos_py.resources import Resources
from mesos_py.victims import OFF, POLICIES, VictimPolicy

# Whether the contender may preempt the tenant regardless of the needs of the tenant's framework.
Outranks: TypeAlias = Callable[[Contender, Tenant], bool]

# Size of the rotating window of agents that one round examines.
_AT_ONCE: Final = 500
# Maximum agents and distinct bundles checked for free capacity outside the window.
_OPEN: Final = 10_000
_KINDS: Final = 20
# Maximum exponential backoff after unsuccessful rounds, in intervals.
_BACK_OFF: Final = 8.0
# Lower bound on the interval between rounds.
_LEAST_S: Final = 0.05
# Maximum delay for a postponed framework.
_LONGEST_WAIT_S: Final = 600.0
# Maximum roles remembered per framework, including former ones.
_FORMER_ROLES: Final = 32
# Maximum claims served per round; the rest wait for the next.
_CLAIMS: Final = 20
_NOTHING: Amounts = {}


@dataclass(slots=True)
class _Lack:
    """When a contender's needs became unmet, and the backoff for its next round."""

    since_s: float
    next_s: float
    wait_s: float


def policy_of(options: AllocatorOptions) -> VictimPolicy | None:
    """Return the victim policy, or None if revocation is off. Raises InvalidValue if unknown."""
    if options.victims == OFF:
        return None
    policy = options.victim_policy or POLICIES.get(options.victims)
    if policy is None:
        known = ", ".join(sorted({*POLICIES, OFF}))
        raise InvalidValue("victims", options.victims, f"is unknown; built-in policies: {known}")
    return policy


class Revoker:
    """The scheduler of revocation rounds for frameworks with unmet needs.

    Call `look` before each allocation cycle and `plan` after it.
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
        self._interval_s = max(_LEAST_S, options.revocation_interval_s)
        self._roster = roster
        self._agents = agents
        self._open = open_agents
        self.progress = Progress(options)
        # Declared needs, by framework and role.
        self._demands: dict[str, dict[str, Demand]] = {}
        # Includes former roles, under which a framework may still have tasks.
        self._roles: dict[str, dict[str, None]] = {}
        self._lacks: dict[Pair, _Lack] = {}
        # (retry time, next delay) for frameworks that did not use resources revoked for them.
        self._waits: dict[Pair, tuple[float, float]] = {}
        # Frameworks whose needs changed since the last cycle.
        self._restated: set[str] = set()
        # Claims that the last round did not reach.
        self._left_over: set[Pair] = set()
        # Unmet bundle counts at the last cycle, and contenders that have declined since.
        self._lacked: dict[Pair, int] = {}
        self._refused: set[Pair] = set()
        # Contenders whose shortfall grew and that have not declined since.
        self._anew: set[Pair] = set()
        # Current unmet needs, and the contenders whose shortfall just grew.
        self.wanted: dict[Contender, Lacking] = {}
        self.bereft: list[Contender] = []
        self._round_s = -math.inf
        self._now_s = -math.inf
        self._cursor = 0

    # --- Events ----------------------------------------------------------------------------------

    def follow(self, row: FrameworkRow) -> bool:
        """Record the framework's needs and return whether they changed."""
        found = demands(row)
        before = self._demands.get(row.framework_id, {})
        former = self._roles.setdefault(row.framework_id, {})
        former.update(dict.fromkeys(row.roles))
        while len(former) > max(_FORMER_ROLES, len(row.roles)):
            del former[next(role for role in former if role not in row.roles)]
        for role in row.roles:
            lack = self._lacks.get((row.framework_id, role))
            if lack is not None:
                lack.next_s, lack.wait_s = -math.inf, self._interval_s
        if found:
            self._demands[row.framework_id] = found
        else:
            self._demands.pop(row.framework_id, None)
        if found == before:
            return False
        self._restated.add(row.framework_id)
        for role in row.roles:
            self._waits.pop((row.framework_id, role), None)
        return True

    def forget(self, framework_id: str) -> None:
        """Drop a removed framework and cancel the revocations made for it."""
        self._demands.pop(framework_id, None)
        self._roles.pop(framework_id, None)
        self._restated.discard(framework_id)
        self.progress.forget_framework(framework_id)
        drop(self._lacks, lambda key: key[0] == framework_id)
        drop(self._lacked, lambda key: key[0] == framework_id)
        drop(self._waits, lambda key: key[0] == framework_id)
        self._left_over = {key for key in self._left_over if key[0] != framework_id}

    def refused(self, refusal: Refusal) -> None:
        """Record a decline, and back off if it returned resources revoked for the framework."""
        self._refused.add((refusal.framework_id, refusal.role))
        if self.progress.refused(refusal):
            self._postpone((refusal.framework_id, refusal.role))

    # --- Start of a cycle ------------------------------------------------------------------------

    def look(self, view: ClusterView, now_s: float, on_failure: OnFailure) -> list[str]:
        """Refresh unmet needs, release stale holds and return the IDs of affected agents."""
        self._now_s = now_s
        lacking = self._lacking(view, now_s, on_failure)
        self._follow_lacks(lacking)
        self.wanted = self._entitled_to(view, lacking, on_failure) if lacking else {}
        progress = self.progress
        if progress:
            wanted = {(one.framework_id, one.role): what for one, what in lacking.items()}
            for key in progress.tidy(view, now_s, wanted, self._restated, on_failure):
                self._postpone(key)
        self._restated.clear()
        released, progress.released = progress.released, {}
        return [agent_id for agent_id in released if agent_id in self._agents]

    def preview(self, view: ClusterView, now_s: float) -> dict[Contender, Lacking]:
        """Return what `wanted` would be in a cycle that started now, without changing state."""
        trial = copy.copy(self)
        trial._lacks, trial._anew = dict(self._lacks), set(self._anew)
        trial._refused = set(self._refused)
        lacking = trial._lacking(view, now_s, lambda *_: None)
        trial._follow_lacks(lacking)
        return trial._entitled_to(view, lacking, lambda *_: None) if lacking else {}

    def _follow_lacks(self, lacking: Mapping[Contender, Mapping[Bundle, int]]) -> None:
        """Find contenders whose shortfall grew without a decline.

        They have lost resources, so their older decline filters no longer reflect their demand.
        """
        counts = {(one.framework_id, one.role): sum(what.values()) for one, what in lacking.items()}
        self.bereft = [
            one
            for one in lacking
            if (key := (one.framework_id, one.role)) not in self._refused
            and counts[key] > self._lacked.get(key, 0)
        ]
        self._anew |= {(one.framework_id, one.role) for one in self.bereft}
        self._anew &= counts.keys() - self._refused
        self._lacked = counts
        self._refused.clear()

    def _entitled_to(
        self,
        view: ClusterView,
        lacking: Mapping[Contender, Mapping[Bundle, int]],
        on_failure: OnFailure,
    ) -> dict[Contender, Lacking]:
        """Restrict each contender's unmet needs to its remaining guarantee."""
        guarantees = self.guarantees(view, on_failure)
        found = {}
        for one, what in lacking.items():
            try:
                held = view.held(one.framework_id, one.role)
            except Exception as error:
                on_failure(one.framework_id, error)
                continue
            left = less(guarantees.of(one.framework_id, one.role), held)
            most: dict[str, int] = {}
            for bundle, count in what.items():
                add(most, bundle.resources.scalars, count)
            most = {name: min(milli, left.get(name, 0)) for name, milli in most.items()}
            bundles = [bundle for bundle in what if covers(most, bundle.resources.scalars)]
            if bundles:
                anew = (one.framework_id, one.role) in self._anew
                found[one] = Lacking(bundles, most, anew)
        return found

    def _lacking(
        self, view: ClusterView, now_s: float, on_failure: OnFailure
    ) -> dict[Contender, Mapping[Bundle, int]]:
        """Return the unmet bundles of active contenders, recording when each shortfall began."""
        found: dict[Contender, Mapping[Bundle, int]] = {}
        for framework_id, by_role in self._demands.items() if self._policy else ():
            for role, demand in by_role.items():
                contender = self._roster.contender(framework_id, role)
                if contender is None or not contender.contending:
                    continue
                try:
                    lacking = demand.lacking(view.held(framework_id, role))
                except Exception as error:
                    on_failure(framework_id, error)
                    continue
                if lacking:
                    found[contender] = lacking
        keys = {(one.framework_id, one.role): None for one in found}
        drop(self._lacks, lambda key: key not in keys)
        for key in keys:
            if key not in self._lacks:
                self._lacks[key] = _Lack(now_s, -math.inf, self._interval_s)
        return found

    def _postpone(self, key: Pair) -> None:
        """Delay revocation for a contender with exponential backoff, until its needs change."""
        wait_s = self._waits.get(key, (0.0, self._interval_s))[1]
        wait_s = max(wait_s, self._options.revocation_hold_s)
        self._waits[key] = self._now_s + wait_s, min(2 * wait_s, _LONGEST_WAIT_S)

    # --- End of a cycle --------------------------------------------------------------------------

    def next_wake_s(self) -> float | None:
        """Return the next time at which a hold changes or a round may be due."""
        moments = list(self.progress.moments_s())
        moments += [self._due_s(key, lack) for key, lack in self._lacks.items()]
        # Past deadlines were handled in this cycle; avoid a busy loop.
        after = [at_s if at_s > self._now_s else self._now_s + self._interval_s for at_s in moments]
        return min(after, default=None)

    def _due_s(self, key: Pair, lack: _Lack) -> float:
        return max(
            lack.since_s + self._options.revocation_patience_s,
            lack.next_s,
            self._round_s + self._interval_s,
            self._waits.get(key, (-math.inf, 0.0))[0],
        )

    def plan(
        self,
        view: ClusterView,
        now_s: float,
        order: Callable[[], Order],
        room: Callable[[], Room],
        outranks: Outranks,
        on_failure: OnFailure,
    ) -> list[Revocation]:
        """Run a round if one is due, and return the new revocations."""
        self._now_s = now_s
        if self._policy is None or not self._demands:
            return []
        lacking = self._lacking(view, now_s, on_failure)
        ripe = {
            one
            for one, what in lacking.items()
            if self._is_ripe(one, now_s) and not self._is_coming(one, what)
        }
        if not ripe:
            return []
        wanted = dict.fromkeys(bundle for one in ripe for bundle in lacking[one])
        window = self._window(view, [one.resources for one in islice(wanted, _KINDS)])
        planned = self._round(window, view, now_s, room(), outranks, on_failure)
        # Serve claims left over from the last round first, to avoid starvation.
        turns = [one for one in order().walk(frozenset(lacking)) if one in ripe]
        turns.sort(key=lambda one: (one.framework_id, one.role) not in self._left_over)
        served = 0
        for contender in turns[:_CLAIMS]:
            if planned.exhausted:
                break
            served += 1
            self._serve(planned, contender, view, now_s, on_failure)
        self._left_over = {(one.framework_id, one.role) for one in turns[served:]}
        found = [one for taking in planned.takings for one in self.progress.begin(taking, now_s)]
        if found:
            self._round_s = now_s
        return found

    def _serve(
        self,
        planned: Round,
        contender: Contender,
        view: ClusterView,
        now_s: float,
        on_failure: OnFailure,
    ) -> None:
        lack = self._lacks[contender.framework_id, contender.role]
        patient = now_s - lack.since_s < 2 * self._options.revocation_patience_s
        demand = self._demands[contender.framework_id][contender.role]
        served = False
        try:
            held = view.held(contender.framework_id, contender.role)
            served = planned.serve(Claim(contender, demand, patient), held)
        except Exception as error:
            on_failure(contender.framework_id, error)
        if served:
            lack.wait_s = self._interval_s
        lack.next_s = now_s + lack.wait_s
        if not served and not planned.exhausted:
            lack.wait_s = min(2 * lack.wait_s, _BACK_OFF * self._interval_s)

    def roles(self, framework_id: str) -> Iterable[str]:
        """Return the current and former roles in which the framework may hold resources."""
        return self._roles.get(framework_id, ())

    def guarantees(self, view: ClusterView, on_failure: OnFailure = lambda *_: None) -> Guarantees:
        reserved: dict[str, int] = {}
        for agent in self._agents.values():
            if agent.active and agent.total.has_reserved:
                for amounts in reserved_scalars(agent.total).values():
                    add(reserved, amounts)
        return Guarantees(
            self._roster,
            view,
            self._options,
            self._states_needs,
            on_failure,
            reserved,
            self._dedicated(),
        )

    def _dedicated(self) -> dict[str, dict[str, int]]:
        """Sum the unreserved resources of dedicated agents, by owning role."""
        roles = self._roster.roles.values()
        reservations = Reservations({one.name: one.policy for one in roles if one.policy.agents})
        found: dict[str, dict[str, int]] = {}
        for agent in self._agents.values() if reservations else ():
            owners = reservations.owners(agent)
            if agent.active and len(owners) == 1:
                add(found.setdefault(min(owners), {}), agent.total.unreserved.scalars)
        return found

    def total(self, framework_id: str, role: str) -> Amounts:
        """Return the framework's total needs in the role."""
        demand = self._demands.get(framework_id, {}).get(role)
        return demand.total if demand is not None else _NOTHING

    def lacks(self, framework_id: str, role: str, view: ClusterView) -> Amounts:
        """Return the framework's unmet needs in the role, as scalars."""
        held = view.held(framework_id, role)
        wanted = self.total(framework_id, role).items()
        return {name: m - held.get(name, 0) for name, m in wanted if m > held.get(name, 0)}

    def _states_needs(self, framework_id: str, role: str) -> bool:
        return role in self._demands.get(framework_id, ())

    def _is_coming(self, contender: Contender, lacking: Mapping[Bundle, int]) -> bool:
        """Return whether existing holds cover all of the contender's unmet needs."""
        kept: dict[Bundle, int] = {}
        for hold in self.progress.holds:
            if hold.is_for(contender):
                for bundle in hold.bundles:
                    kept[bundle] = kept.get(bundle, 0) + 1
        return all(kept.get(bundle, 0) >= count for bundle, count in lacking.items())

    def _is_ripe(self, contender: Contender, now_s: float) -> bool:
        key = contender.framework_id, contender.role
        return self._due_s(key, self._lacks[key]) <= now_s

    def _round(
        self,
        window: Sequence[AgentRow],
        view: ClusterView,
        now_s: float,
        room: Room,
        outranks: Outranks,
        on_failure: OnFailure,
    ) -> Round:
        assert self._policy is not None
        guarantees = self.guarantees(view, on_failure)
        spare = Spare(list(self._roles), view, guarantees, self)
        patience_s = self._options.revocation_patience_s

        def strict(contender: Contender, tenant: Tenant, entitled: bool) -> bool:
            if outranks(contender, tenant):
                return False
            return not entitled or self.progress.has_lost(
                contender.framework_id, tenant.framework_id, now_s
            )

        planned = Round(
            Scene(view, window, guarantees, self.progress.holds),
            spare,
            Chooser(view, spare, self._policy, now_s, on_failure),
            Rules(
                room,
                strict,
                lambda tenant: now_s - tenant.since_s >= patience_s,
                self._options.revocation_cap,
            ),
            on_failure,
        )
        for one in self.progress:
            tenant = Tenant(one.framework_id, one.role, "", one.resources, now_s)
            planned.in_progress(one.agent_id, tenant, one.task_ids)
        return planned

    def _window(self, view: ClusterView, wanted: Sequence[Resources]) -> list[AgentRow]:
        """Select the agents to examine in this round.

        A small cluster is examined in full. In a large one, take agents named by needs or holds,
        agents where a wanted bundle is free, and a rotating window of the rest.
        """
        agents = self._agents
        if len(agents) <= _AT_ONCE:
            return list(agents.values())
        named = {
            bundle.agent_id
            for by_role in self._demands.values()
            for demand in by_role.values()
            for bundle in demand.bundles
        }
        named.update(hold.agent_id for hold in self.progress.holds)
        start = self._cursor % len(agents)
        self._cursor = start + _AT_ONCE
        ring = [*islice(agents, start, start + _AT_ONCE)]
        ring += islice(agents, _AT_ONCE - len(ring))
        roomy = islice(self._roomy(view, wanted), _AT_ONCE)
        return [agents[one] for one in dict.fromkeys((*named, *roomy, *ring)) if one in agents]

    def _roomy(self, view: ClusterView, wanted: Sequence[Resources]) -> Iterator[str]:
        """Yield agents where a wanted bundle is already free, so that no task is revoked for it."""
        for agent_id in islice(self._open, _OPEN):
            try:
                free = view.free(agent_id)
            except Exception:  # Reported when a cycle reaches this agent.
                continue
            if any(map(free.contains, wanted)):
                yield agent_id
