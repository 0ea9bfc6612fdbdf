"""The incremental allocation engine shared by the built-in allocators.

A cycle examines only the framework and agent pairs affected by events since the last one:

- a changed agent (`_dirty`) against all frameworks;
- a changed framework (`_awake`) against all agents with free resources (`_open`);
- a single pair whose decline filter expired.

No other pair can have become grantable, so the cost is proportional to the changes.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import islice
from typing import ClassVar, Final, NamedTuple

from master.allocator.claims import Gate
from master.allocator.cycle import Cycle, Outcome
from master.allocator.explain import Explainer
from master.allocator.failures import Failures
from master.allocator.filters import Filters
from master.allocator.headroom import Headroom
from master.allocator.interest import at_limit, can_use, showed_no_interest
from master.allocator.past_usage import Past
from master.allocator.quantities import whole
from master.allocator.roles import Contender, Roster, RosterChange
from master.allocator.scheduler import reasons
from master.allocator.scheduler.passes import Pass
from master.allocator.scheduler.policy import (
    FrameworkRole,
    Guarantees,
    Policy,
    Ranking,
    least_shares,
)
from master.allocator.scheduler.queue import queue_of
from master.allocator.scheduler.reasons import summarize
from master.allocator.scheduler.results import notices_of
from master.allocator.scheduler.scheduler import Scheduler
from master.allocator.scheduler.shares import Key
from master.allocator.scheduler.waits import Wait
from master.allocator.share_report import Entitlement, EntitlementLookup, standings
from master.allocator.sorter import DrfSorter, OnFailure, Shares, Sorter
from mesos_py.allocation import (
    AgentChanged,
    AgentRemoved,
    AgentRow,
    Allocator,
    AllocatorOptions,
    ClaimGate,
    ClusterView,
    Event,
    Failure,
    FrameworkChanged,
    FrameworkRemoved,
    FrameworkRow,
    Freed,
    Grant,
    Outlook,
    PassedOver,
    PastUsage,
    Pause,
    Place,
    PolicyChanged,
    Queued,
    Refusal,
    Revived,
    Revocation,
    RevocationEnded,
    Skip,
    Standing,
)
from mesos_py.model.findings import Decision
from mesos_py.model.messages import Message
from mesos_py.policy import DEFAULT_POLICY, RolePolicy

# Agent ID -> contenders to consider on that agent (None means all).
type Candidates = dict[str, Collection[Contender] | None]

# Maximum agents per cycle; the rest are deferred. Offering every agent of a large cluster in one
# cycle would block the event loop for seconds.
MAX_AGENTS: Final = 600
# Delay before revisiting an agent that was only partly granted because of `max_offer`.
NEXT_PART_S: Final = 0.02
MAX_EXPLAINED_NEEDS: Final = 5
# A scheduling pass over a long queue is slow. With more than MANY_WAITS queue entries, `explain`
# caches the result of a pass for REUSE_PER_WAIT_S per entry. A pass looks up the roles, frameworks
# and agents that it names, so every event that can remove one of them discards the cached pass.
MANY_WAITS: Final = 20
REUSE_PER_WAIT_S: Final = 0.01


class Forecast(NamedTuple):
    """What a scheduling pass would do.

    Attributes:
        victims: The reason for each preemption, by framework ID and task ID.
        waits: For each queue entry, how many tasks would be placed, and why the others wait.
    """

    victims: Mapping[tuple[str, str], str]
    waits: Mapping[Wait, tuple[int, str]]


class Engine(Allocator):
    """The base of the built-in allocators, which orders frameworks by weighted DRF by default.

    On each agent, the resources that `Scheduler` has booked are granted first. Each framework then
    gets all that `allowance` allows, in the order that `make_ranking` defines.
    """

    # Whether frameworks are ordered by priority or by lottery. See `Ranking`.
    by_priority: ClassVar[bool] = False
    by_chance: ClassVar[bool] = False

    def __init__(self, options: AllocatorOptions | None = None) -> None:
        self.options = options if options is not None else AllocatorOptions()
        self.roster = Roster(self.options)
        self._agents: dict[str, AgentRow] = {}
        # Agents with free resources that no framework could use when last examined.
        self._open: dict[str, None] = {}
        self._headroom = Headroom(self.options, self.roster, self._agents)
        self._filters = Filters()
        self._guarantees = Guarantees(self.options, self.roster)
        self._failures = Failures()
        self._ranking = Ranking(self.outranks, self.by_priority, self.by_chance)
        self.scheduler = Scheduler(
            self.options, self.roster, self._agents, self.make_policy, self._failures.record
        )
        self._gate_class = Gate
        self._explained: Pass | None = None
        self._now_s = -math.inf
        # Whether resources were freed since the last scheduling pass.
        self._has_freed = False
        # Changes since the last cycle. Dicts serve as ordered sets.
        self._dirty: dict[str, None] = {}
        self._awake: dict[Contender, None] = {}
        # Candidates that exceeded MAX_AGENTS in the last cycle.
        self._deferred: Candidates = {}
        # (framework, role, agent) triples to revisit, because a filter ended or the framework was
        # granted only part of the agent.
        self._unblocked: dict[tuple[str, str, str], None] = {}
        self._next_part_s: float | None = None
        self._policies_changed = False
        self._max_agents: int | None = None
        self._cycles = 0
        self._grants = 0

    def make_ranking(self, view: ClusterView, grants_made: int, on_failure: OnFailure) -> Sorter:
        """Build the framework order for one cycle.

        Must have no side effects, because `explain` also calls it.
        """
        shares = self.shares_now(view)
        return DrfSorter(self.roster.root, view, shares, grants_made, on_failure, self.by_priority)

    def outranks(self, one: FrameworkRole, other: FrameworkRole) -> bool:
        """Return whether `one` has the priority to preempt `other`. The default is false.

        If so, `one` may take resources that are booked for `other`. Running tasks are preempted
        only if `AllocatorOptions.preempt` is also set.

        An override must be asymmetric, have no side effects, and accept removed frameworks.
        """
        return False

    def make_policy(
        self, view: ClusterView, rules: Headroom, waits: Sequence[Wait], now_s: float
    ) -> Policy:
        """Build the `Policy`, including fair shares, for one scheduling pass over `waits`."""
        reach = self.scheduler.reach_index.at(now_s)
        return Policy(self.options, self.roster, view, reach, self._ranking, waits, now_s)

    def entitled(self, view: ClusterView) -> EntitlementLookup:
        """Return a lookup for the guarantee and limit of a role or framework."""
        reach = self.scheduler.reach_index.at(self._now_s)
        nodes = least_shares(self.options, self.roster, view, reach).nodes

        def entitled(role: str, framework_id: str) -> Entitlement:
            node = nodes.get(Key("framework" if framework_id else "role", "", role, framework_id))
            share = whole(node.share) if node is not None else {}
            known = None if framework_id else self.roster.roles.get(role)
            return Entitlement(share, known.policy.limit if known else {})

        return entitled

    # --- Events ----------------------------------------------------------------------------------

    def tell(self, event: Event) -> None:
        self.scheduler.is_stale = True
        # Test the most frequent events with `isinstance`, which is faster than a `match` statement.
        if isinstance(event, Freed):
            if event.agent_id in self._agents:
                self._dirty[event.agent_id] = None
                self._has_freed = True
        elif isinstance(event, Refusal):
            self._refused(event)
        else:
            self._guarantees.forget()
            self._cluster_changed(event)

    def _cluster_changed(self, event: Event) -> None:
        match event:
            case AgentChanged(agent, attributes_changed):
                self._agent_changed(agent, attributes_changed)
            case AgentRemoved(agent_id):
                self._agent_removed(agent_id)
            case FrameworkChanged(framework):
                self._framework_changed(framework)
            case FrameworkRemoved(framework_id):
                self._apply(self.roster.remove(framework_id))
                self._failures.forget(framework_id)
                self._headroom.admission.forget(framework_id)
            case Revived(framework_id, roles):
                self._revived(framework_id, roles)
            case PolicyChanged(role, policy):
                self._policy_changed(role, policy)
            case RevocationEnded(revocation):
                self.scheduler.notices.ended(revocation)
            case PastUsage(by_owner):
                self.roster.past = Past(by_owner)

    def _policy_changed(self, role: str, policy: RolePolicy) -> None:
        self.roster.set_policy(role, policy)
        self._explained = None
        self.scheduler.reach_index.stale = True
        if not self._policies_changed:
            # Resources that nobody could use may be usable now.
            self._dirty.update(self._open)
        self._policies_changed = True

    def _refused(self, refusal: Refusal) -> None:
        contender = self.roster.contender(refusal.framework_id, refusal.role)
        if (
            contender is None
            # Filters are cleared on reactivation, so this one could never apply.
            or not contender.contending
            or refusal.agent_id not in self._agents
            or math.isnan(refusal.until_s)
        ):
            return
        granted = contender.granted_for(refusal.max_task_s).get(refusal.agent_id)
        contender.declined = granted is None or refusal.resources.contains(granted)
        if contender.needs:
            self.scheduler.waits.declined.add(contender)
        if self._filters.add(contender.refusals, refusal):
            self._unblocked[_filter_key(refusal)] = None

    def _agent_changed(self, agent: AgentRow, attributes_changed: bool) -> None:
        known = self._agents.get(agent.agent_id)
        self._agents[agent.agent_id] = agent
        if known is None or replace(known, why_inactive=agent.why_inactive) != agent:
            self._headroom.admission.touch()
            self.scheduler.reach_index.stale = True
        if agent.windows or (known is not None and known.windows):
            self.scheduler.timeline.put(agent)
        if attributes_changed:
            self._forget_refusals(agent.agent_id)
        self._dirty[agent.agent_id] = None

    def _agent_removed(self, agent_id: str) -> None:
        if self._agents.pop(agent_id, None) is None:
            return
        self.scheduler.forget_agent(agent_id)
        self._explained = None
        self._open.pop(agent_id, None)
        self._dirty.pop(agent_id, None)
        self._deferred.pop(agent_id, None)
        self._forget_refusals(agent_id)
        self._failures.forget(agent_id)
        self._headroom.remove_agent(agent_id)
        for contender in self.roster.all_contenders():
            contender.forget_agent(agent_id)

    def _forget_refusals(self, agent_id: str) -> None:
        self._filters.drop_agent(agent_id, self._filters.tables_on(agent_id))

    def _framework_changed(self, row: FrameworkRow) -> None:
        before = self.roster.row(row.framework_id)
        needs_changed = row.needs != (before.needs if before is not None else ())
        try:
            change = self.roster.change(row)
            self._headroom.admission.update(row)
        except Exception as error:
            # Exclude the framework until its next change; its state may be half updated.
            self._failures.record(row.framework_id, error)
            change = self.roster.remove(row.framework_id)
            self._headroom.admission.forget(row.framework_id)
            needs_changed = False
        self._apply(change)
        if needs_changed:
            # New needs override the framework's earlier decline filters.
            self._revived(row.framework_id, tuple({need.role: None for need in row.needs}))

    def _apply(self, change: RosterChange) -> None:
        for contender in change.deactivated:
            self._filters.clear(contender.refusals)
            self._explained = None
        for contender in change.woken:
            self._awake[contender] = None

    def _revived(self, framework_id: str, roles: tuple[str, ...]) -> None:
        for role in roles:
            contender = self.roster.contender(framework_id, role)
            if contender is not None and contender.contending:
                self._filters.clear(contender.refusals)
                contender.declined = False
                self._awake[contender] = None

    def _reload_policies(self) -> None:
        """Rebuild the rules once per batch of policy changes: each rebuild visits all roles."""
        if self._policies_changed:
            self._policies_changed = False
            self._headroom.reload_policies()

    # --- Allocation ------------------------------------------------------------------------------

    def limit_cycles(self, agents: int | None) -> None:
        """Visit at most this many agents per cycle, or MAX_AGENTS if that is less or it is None."""
        self._max_agents = agents

    def allocate(self, view: ClusterView, now_s: float) -> list[Grant]:
        self._reload_policies()
        self._next_part_s = None
        self._begin(view, now_s, is_cycle=True)
        candidates = self._candidates(now_s)
        self._add_grown(candidates)
        if not candidates:
            return []
        failed: dict[str, Exception] = {}
        cycle = Cycle(
            view,
            self.make_ranking(view, self._grants, failed.__setitem__),
            self._headroom,
            now_s,
            failed.__setitem__,
            piecewise=bool(self.options.max_offer),
            count_skips=True,
        )
        grants: dict[tuple[str, str, str, float | None], Grant] = {}
        while candidates:
            agents = [
                (self._agents[agent_id], contenders)
                for agent_id, contenders in self._rotated(candidates)
            ]
            for outcome in cycle.run(agents):
                if outcome.winner is not None:
                    self._granted(outcome.winner, outcome, grants)
                else:
                    self._finish_agent(outcome, now_s)
            # A grant may have raised another role's cap.
            candidates = {}
            self._add_grown(candidates)
        if self.options.max_offer:
            self._schedule_next_parts(grants.values(), now_s)
        for framework_id, error in failed.items():
            self._failures.record(framework_id, error)
            self._failures.retry_later(self.roster.contenders_of(framework_id), now_s)
        return list(grants.values())

    def _begin(self, view: ClusterView, now_s: float, *, is_cycle: bool) -> None:
        """Update resource accounting and bookings before an allocation cycle or a transaction."""
        headroom, self._now_s = self._headroom, now_s
        headroom.now_s = now_s
        if changed := self.scheduler.timeline.advance(now_s):
            self._dirty.update(dict.fromkeys(changed))
            self.scheduler.is_stale = self._has_freed = True
        headroom.begin(view, self._dirty)
        self.scheduler.vacancies.changed(self._dirty)
        for framework_id in headroom.admission.refresh() if is_cycle else ():
            self._awake.update(dict.fromkeys(self.roster.contenders_of(framework_id)))
        self._update_calendar(view, now_s, is_cycle=is_cycle)
        headroom.load(self.scheduler.calendar)

    def _update_calendar(self, view: ClusterView, now_s: float, *, is_cycle: bool) -> None:
        scheduler = self.scheduler
        # Run a scheduling pass before a transaction too. Otherwise the transaction could take newly
        # freed resources ahead of tasks that are already waiting.
        if is_cycle or (self._has_freed and scheduler.waits):
            self._has_freed = False
            for agent_id in scheduler.update(view, self._headroom, now_s, may_preempt=is_cycle):
                if agent_id in self._agents:
                    self._dirty[agent_id] = None
            while scheduler.due:
                booking = scheduler.due.pop()
                self._filters.drop_agent(booking.agent_id, [booking.owner.refusals])

    def revocations(self, view: ClusterView, now_s: float) -> list[Revocation]:
        found, self.scheduler.notices.new = self.scheduler.notices.new, []
        return found

    def pauses(self) -> list[Pause]:
        found, self.scheduler.pauses = self.scheduler.pauses, {}
        return list(found.values())

    def reduced(self) -> list[tuple[Revocation, Revocation]]:
        found, self.scheduler.notices.reduced = self.scheduler.notices.reduced, []
        return found

    def called_off(self) -> list[Revocation]:
        found, self.scheduler.notices.called_off = self.scheduler.notices.called_off, []
        return found

    def claim_gate(
        self, framework_id: str, role: str, view: ClusterView, now_s: float
    ) -> ClaimGate | None:
        contender = self.roster.contender(framework_id, role)
        if contender is None:
            return None
        self._reload_policies()
        self._begin(view, now_s, is_cycle=False)
        # These agents still need a cycle, but the next gate need not read them again.
        self._deferred.update(self._dirty)
        self._dirty.clear()
        own = [a for a, pairs in self.scheduler.preempting.items() if contender.pair in pairs]
        return self._gate_class(contender, self._agents, self._headroom, own, self._claimed, now_s)

    def _claimed(self, grant: Grant, need_name: str) -> None:
        if self._headroom.quota:
            # The free totals behind quota are refreshed only for changed agents.
            self._dirty[grant.agent_id] = None
        contender = self.roster.contender(grant.framework_id, grant.role)
        if contender is not None:
            self.scheduler.claimed(contender, need_name, grant)

    def set_preempting(self, agent_id: str, claimants: Collection[tuple[str, str]]) -> None:
        if claimants:
            self.scheduler.preempting[agent_id] = claimants
        else:
            self.scheduler.preempting.pop(agent_id, None)

    def guarantees(self, view: ClusterView) -> Mapping[str, Mapping[str, int]]:
        reach = self.scheduler.reach_index.at(self._now_s)
        return self._guarantees.get(view, reach)

    def next_wake_s(self) -> float | None:
        if self._deferred:
            return -math.inf
        wakes = (
            self._filters.next_end_s(),
            self._failures.retry_s(),
            self._next_part_s,
            self.scheduler.timeline.next_change_s,
            self.scheduler.wake_s if self.scheduler.wake_s < math.inf else None,
        )
        earliest = None
        # This runs after every input, and a loop is several times faster than min().
        for wake in wakes:
            if wake is not None and (earliest is None or wake < earliest):
                earliest = wake
        return earliest

    def failures(self) -> Mapping[str, Failure]:
        return self._failures.all()

    def passed_over(self, framework_id: str) -> list[PassedOver]:
        return [
            PassedOver(contender.role, code, stats.count, stats.last_s, stats.agent_id)
            for contender in self.roster.contenders_of(framework_id)
            for code, stats in contender.skips.items()
        ]

    def explain(self, framework_id: str, view: ClusterView, now_s: float) -> list[Skip]:
        self._headroom.now_s = now_s
        return Explainer(
            roster=self.roster,
            agents=self._agents,
            failures=self._failures,
            shares=self.shares_now(view),
            view=view,
            sorter=lambda on_failure: self.make_ranking(view, self._grants, on_failure),
            headroom=lambda: self._dry_run_headroom(view, now_s),
            piecewise=bool(self.options.max_offer),
            now_s=now_s,
        ).skips(framework_id)

    def explain_needs(self, framework_id: str, view: ClusterView, now_s: float) -> list[str]:
        waits = [
            w for w in self._waits_now(view, now_s) if w.contender.framework_id == framework_id
        ]
        done = self._recent_pass(view, now_s, waits) if waits else None
        texts = (
            Decision(Message(reasons.subject(wait), ": ", why), wait.need.name)
            for wait in waits
            if done is not None and not wait.is_guess and (why := reasons.describe(done, wait))
        )
        return list(dict.fromkeys(islice(texts, MAX_EXPLAINED_NEEDS)))

    def queue(self, view: ClusterView, now_s: float) -> Sequence[Queued]:
        waits = [wait for wait in self._waits_now(view, now_s) if not wait.is_guess]
        return queue_of(self._recent_pass(view, now_s, waits), waits) if waits else ()

    def _waits_now(self, view: ClusterView, now_s: float) -> Iterable[Wait]:
        """Return the queue without the work that has started or left since the last cycle."""
        self.scheduler.refresh(view, now_s)
        return self.scheduler.waits

    def _recent_pass(self, view: ClusterView, now_s: float, waits: Iterable[Wait]) -> Pass:
        """Return a dry run of the scheduling pass, reusing a recent one if the queue is long."""
        done, size = self._explained, len(self.scheduler.waits)
        is_recent = done is not None and now_s < done.model.now_s + size * REUSE_PER_WAIT_S
        if done is None or not is_recent or any(w.since_s >= done.model.now_s for w in waits):
            done = self.dry_pass(view, now_s)
        self._explained = done if size > MANY_WAITS else None
        return done

    def dry_pass(self, view: ClusterView, now_s: float, *, is_preview: bool = False) -> Pass:
        """Run a scheduling pass on a copy of the accounting state, to explain why tasks wait."""
        rules = self._dry_run_rules(view)
        rules.now_s = now_s
        policy = self.make_policy(view, rules, self.scheduler.current(rules, now_s), now_s)
        policy.is_preview = is_preview
        return self.scheduler.run_pass(policy, rules, now_s, is_thorough=True)

    def forecast(
        self, policies: Mapping[str, RolePolicy], view: ClusterView, now_s: float
    ) -> Forecast:
        """Predict the next scheduling pass as if some roles had other `policies`.

        The policies are changed and changed back, with no allocation cycle in between. All that
        remains of this is that the next cycle examines more agents.
        """
        known = self.roster.roles
        old = {role: known[role].policy if role in known else DEFAULT_POLICY for role in policies}
        waits = [wait for wait in self._waits_now(view, now_s) if not wait.is_guess]
        if not self.scheduler.waits:
            return Forecast({}, {})
        try:
            for role, policy in policies.items():
                self.tell(PolicyChanged(role, policy))
            done = self.dry_pass(view, now_s, is_preview=True)
            placed = {wait: wait.count - verdict.left for wait, verdict in done.verdicts.items()}
            return Forecast(
                {(n.task.framework_id, n.task.task_id): n.reason for n in notices_of(done)},
                {wait: (placed.get(wait, 0), summarize(done, wait)) for wait in waits},
            )
        finally:
            for role, policy in old.items():
                self.tell(PolicyChanged(role, policy))

    def _dry_run_rules(self, view: ClusterView) -> Headroom:
        self._reload_policies()
        self.scheduler.vacancies.changed(self._dirty)
        return self._headroom.dry_run_copy(view)

    def _dry_run_headroom(self, view: ClusterView, now_s: float) -> Headroom:
        return self._with_next_calendar(self._dry_run_rules(view), view, now_s)

    def _with_next_calendar(self, headroom: Headroom, view: ClusterView, now_s: float) -> Headroom:
        """Load the next allocation cycle's bookings into `headroom`.

        Predicting the bookings is slow for a long queue, so the last cycle's are used in that case.
        """
        calendar = self.scheduler.calendar
        if len(self.scheduler.waits) <= MANY_WAITS:
            calendar = self.scheduler.next_calendar(view, headroom, now_s)
        headroom.load(calendar)
        return headroom

    def may_want(self, framework_id: str, offered: Grant, view: ClusterView, now_s: float) -> bool:
        self._reload_policies()
        agent = self._agents.get(offered.agent_id)
        if agent is None:
            return False
        try:
            return any(
                can_use(one, agent, offered, self._headroom, now_s)
                and not at_limit(self.roster, one, offered, view)
                and (not showed_no_interest(one, offered) or self._is_booked(one, agent))
                for one in self.roster.contenders_of(framework_id)
            )
        except Exception:  # a broken record gets no offers; the next cycle reports it
            return False

    def _is_booked(self, contender: Contender, agent: AgentRow) -> bool:
        bookings = self.scheduler.calendar.on(agent.agent_id)
        return any(each.owner is contender and each.kept for each in bookings)

    def outlooks(self) -> Mapping[str, Outlook]:
        return self.scheduler.outlooks

    def places(self) -> Sequence[Place]:
        return self.scheduler.places

    def await_places(self, *, is_missing: bool) -> None:
        self.roster.awaits_places = is_missing
        self.scheduler.is_stale = True

    def restore_place(self, place: Place) -> None:
        self.scheduler.waits.restored.append(place)
        self.scheduler.is_stale = True

    def waiting_since_s(self) -> float:
        return self.scheduler.waiting_since_s

    def standings(self, view: ClusterView) -> Sequence[Standing]:
        order = self.make_ranking(view, self._grants, _ignore_failure)
        shares = self.shares_now(view)
        return standings(self.roster, order.positions(), shares, view, self.entitled(view))

    def shares(self, view: ClusterView) -> Mapping[str, float]:
        shares = self.shares_now(view)
        return {
            role.name: shares.of(view.held_under(role.name), role.weight)
            for role in self.roster.roles.values()
        }

    def waiting(self) -> Mapping[str, str]:
        return dict(self._headroom.admission.waiting)

    def _candidates(self, now_s: float) -> Candidates:
        found = self._deferred
        found.update(dict.fromkeys(self._dirty))
        expired = self._filters.due(now_s)
        awake = frozenset(
            contender
            for contender in (*self._awake, *self._failures.due(now_s))
            if contender.contending
        )
        unblocked, self._unblocked = self._unblocked, {}
        unblocked.update((_filter_key(refusal), None) for refusal in expired)
        self._dirty = {}
        self._awake = {}
        if awake:
            for agent_id in self._open:
                # If the agent already has candidates, consider all frameworks. That is cheaper than
                # building a merged set for each agent.
                found[agent_id] = None if agent_id in found else awake
        for framework_id, role, agent_id in unblocked:
            unblocked_contender = self.roster.contender(framework_id, role)
            contenders = found.get(agent_id, ())
            if (
                agent_id in self._open
                and unblocked_contender is not None
                and contenders is not None
            ):
                found[agent_id] = {*contenders, unblocked_contender}
        limit = min(MAX_AGENTS, self._max_agents or MAX_AGENTS)
        if len(found) <= limit:
            self._deferred = {}
            return found
        self._deferred = found
        return {agent_id: found.pop(agent_id) for agent_id in list(islice(found, limit))}

    def _add_grown(self, candidates: Candidates) -> None:
        """Add contenders whose quota caps have risen, on the agents where quota blocked them."""
        grown = frozenset(self._headroom.grown())
        if not grown:
            return
        for agent_id in self._headroom.constrained_agents():
            if agent_id not in self._open:
                continue
            chosen = candidates
            if agent_id not in candidates and len(candidates) >= MAX_AGENTS:
                chosen = self._deferred
            contenders = chosen.get(agent_id, ())
            if contenders is not None:
                chosen[agent_id] = (
                    grown if grown.issuperset(contenders) else grown.union(contenders)
                )

    def _schedule_next_parts(self, grants: Iterable[Grant], now_s: float) -> None:
        """Make frameworks that got part of an agent eligible for more in the next cycle."""
        for grant in grants:
            if grant.agent_id not in self._open:
                continue
            for contender in self.roster.contenders_of(grant.framework_id):
                self._unblocked[contender.framework_id, contender.role, grant.agent_id] = None
            self._next_part_s = now_s + NEXT_PART_S

    def _rotated(self, candidates: Candidates) -> list[tuple[str, Collection[Contender] | None]]:
        """Rotate the agent order so that each cycle starts at a different agent.

        Otherwise the longest-waiting framework would always be offered the same machine.
        """
        items = list(candidates.items())
        self._cycles += 1
        start = (((self.options.seed + self._cycles) * 2654435761) >> 16) % len(items)
        return items[start:] + items[:start]

    def shares_now(self, view: ClusterView) -> Shares:
        return Shares(view.cluster_total(), self.options.unfair, self.roster.past)

    def _granted(
        self,
        winner: Contender,
        outcome: Outcome,
        grants: dict[tuple[str, str, str, float | None], Grant],
    ) -> None:
        """Record the winner's grant, merging grants from several stages on the same agent."""
        agent_id = outcome.agent.agent_id
        self._grants += 1
        self.roster.granted(winner, self._grants)
        part = outcome.part
        self.scheduler.is_stale = True
        winner.record_grant(agent_id, part.whole, part.max_task_s)
        key = winner.framework_id, winner.role, agent_id, part.max_task_s
        grants.pop(key, None)
        grants[key] = Grant(*key[:3], part.whole, part.max_task_s, part.backfill)

    def _finish_agent(self, outcome: Outcome, now_s: float) -> None:
        agent_id = outcome.agent.agent_id
        if outcome.failed is not None:
            self._failures.record(agent_id, outcome.failed)
            self._failures.retry_later((), now_s)
            self._dirty[agent_id] = None
        elif outcome.free:
            self._open[agent_id] = None
        else:
            self._open.pop(agent_id, None)


def _filter_key(refusal: Refusal) -> tuple[str, str, str]:
    return refusal.framework_id, refusal.role, refusal.agent_id


def _ignore_failure(framework_id: str, error: Exception) -> None:
    """Ignore a sorter failure; the next allocation cycle records it."""
