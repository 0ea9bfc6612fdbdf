"""Run scheduling passes when due, and keep the bookings, queue and preemptions between passes.

There is no overhead while no framework declares a `Need`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from itertools import chain, islice
from typing import Final

from master.allocator.headroom import Headroom
from master.allocator.quantities import least
from master.allocator.roles import Contender, Roster
from master.allocator.scheduler import results
from master.allocator.scheduler.calendar import Booking, Calendar, State
from master.allocator.scheduler.model import Model
from master.allocator.scheduler.notices import Notice, Notices, revocations_for
from master.allocator.scheduler.passes import Pass
from master.allocator.scheduler.policy import Policy
from master.allocator.scheduler.preempting import Preemption
from master.allocator.scheduler.reach import ReachIndex
from master.allocator.scheduler.units import TaskKey, Units
from master.allocator.scheduler.vacancies import Vacancies
from master.allocator.scheduler.verdicts import Verdict
from master.allocator.scheduler.waits import LAPSE_S, Guess, Wait, Waits
from master.allocator.scheduler.windows import Timeline
from master.allocator.sorter import OnFailure
from mesos_py.allocation import (
    AgentRow,
    AllocatorOptions,
    ClusterView,
    Grant,
    Outlook,
    Pause,
    Place,
)
from mesos_py.errors import InvalidValue
from mesos_py.victims import OFF, POLICIES, VictimPolicy

# Builds the `Policy` for one scheduling pass. The caller must call `Headroom.begin` first.
type MakePolicy = Callable[[ClusterView, Headroom, Sequence[Wait], float], Policy]

_MIN_INTERVAL_S: Final = 0.05
# The minimum time to hold a ready booking. A scheduler that uses transactions may take this long to
# find its booking.
_MIN_HOLD_S: Final = 1.0
# Reading many agents' tasks is slow. A scheduling pass that reads more agents than this is
# rate-limited like a preemption round, even if it preempts nothing.
_MANY_AGENTS: Final = 100
# Above this many waiting tasks, always run the scheduling pass. Checking whether all tasks fit
# without one would cost as much as the pass itself.
_MAX_ROOMY_TASKS: Final = 500
# The bookings of one pass are dated this far apart, so that their times alone give their order.
_TURN_S: Final = 1e-4
_PLACED: Final = (State.READY, State.FREEING)


def victim_policy_of(options: AllocatorOptions) -> VictimPolicy | None:
    """Return the victim policy, or None if revocation is off. Raises InvalidValue if unknown."""
    if options.victims == OFF:
        return None
    policy = options.victim_policy or POLICIES.get(options.victims)
    if policy is None:
        known = ", ".join(sorted({*POLICIES, OFF}))
        raise InvalidValue("victims", options.victims, f"is unknown; built-in policies: {known}")
    return policy


class Scheduler:
    """The component that runs scheduling passes and keeps the resulting bookings.

    Attributes:
        guesses: The demand that a resource plan infers for frameworks that declare no `Need`.
        preempting: By agent, the frameworks whose transactions wait for preempted tasks to exit.
        is_stale: Whether the cluster has changed since the last pass.
        wake_s: When the next pass is due even if nothing changes.
        due: The bookings to offer even if the framework declined earlier. The caller clears this.
        pauses: The changes to loans that the master has yet to fetch and clear.
        places: The work that has booked a later start, and keeps its place until it starts.
        lapses: The number of times that a framework left resources preempted for it unused.
    """

    def __init__(
        self,
        options: AllocatorOptions,
        roster: Roster,
        agents: Mapping[str, AgentRow],
        make_policy: MakePolicy,
        on_failure: OnFailure,
    ) -> None:
        self.victim_policy = victim_policy_of(options)
        self.interval_s = max(_MIN_INTERVAL_S, options.revocation_interval_s)
        self.reach_index = ReachIndex(agents, roster, on_failure)
        self.vacancies = Vacancies(agents)
        self.waits = Waits(roster)
        self.calendar = Calendar()
        self.notices = Notices()
        self.timeline = Timeline(options.revocation_grace_s)
        self.pauses: dict[TaskKey, Pause] = {}
        self.outlooks: Mapping[str, Outlook] = {}
        # When the oldest waiting work began to wait, ignoring work that could never run.
        self.waiting_since_s = math.inf
        self.guesses: Mapping[Contender, Guess] = {}
        self.preempting: dict[str, Collection[tuple[str, str]]] = {}
        self.is_stale = False
        self.wake_s = math.inf
        self.due: list[Booking] = []
        self.places: Sequence[Place] = ()
        self.lapses = 0
        self._options = options
        self._roster = roster
        self._agents = agents
        self._make_policy = make_policy
        self._on_failure = on_failure
        self._killed_s: Mapping[TaskKey, float] = {}
        self._is_changed = False
        self._round_s = self._offered_s = self._changed_s = -math.inf

    def update(
        self, view: ClusterView, rules: Headroom, now_s: float, *, may_preempt: bool
    ) -> list[str]:
        """Run a scheduling pass if one is due. Return the agents that need an allocation cycle.

        Nothing may have been charged to `rules` since `Headroom.begin`. This method leaves `rules`
        in that same state.
        """
        is_due = now_s >= self.wake_s or bool(self.is_stale and rules.holds.lent)
        if not (self._roster.with_needs or self.calendar or self.notices or self.waits or is_due):
            return []
        self.refresh(view, now_s)
        self.notices.spare_busy(view)
        waits = self.current(rules, now_s)
        is_urgent = self.calendar or self.notices or any(not wait.is_guess for wait in waits)
        if not (self._is_changed or is_due or (self.is_stale and is_urgent)):
            return []
        self._changed_s = now_s if self._is_changed or self.is_stale else self._changed_s
        before, self.is_stale, self._is_changed = self.calendar, not may_preempt, False
        self.wake_s = min(
            (w.lapsed_until_s for w in self.waits if w.lapsed_until_s > now_s), default=math.inf
        )
        if self.notices or not self._needs_no_pass(view, rules, waits, now_s):
            policy = self._make_policy(view, rules, waits, now_s)
            is_round = may_preempt and self.is_round_due(now_s)
            done = self.run_pass(policy, rules, now_s, is_round=is_round)
            rules.begin(view, ())
            self._apply(done, now_s, may_preempt=may_preempt)
        else:
            self.calendar, self.outlooks, self.places = Calendar(), {}, ()
            self.waiting_since_s = min((each.since_s for each in waits), default=math.inf)
        offerable = (b.agent_id for b in self.calendar if b.is_offerable and b.owner.contending)
        return [*before.differences(self.calendar), *offerable]

    def next_calendar(self, view: ClusterView, rules: Headroom, now_s: float) -> Calendar:
        """Predict the next allocation cycle's bookings.

        Nothing may have been charged to `rules` since `Headroom.begin`.
        """
        if not self.is_stale:
            return self.calendar
        self.refresh(view, now_s)
        waits = self.current(rules, now_s)
        if not self.notices and self._needs_no_pass(view, rules, waits, now_s):
            return Calendar()
        policy = self._make_policy(view, rules, waits, now_s)
        done = self.run_pass(policy, rules, now_s, is_round=False)
        rules.begin(view, ())
        return results.calendar_of(done)

    def refresh(self, view: ClusterView, now_s: float) -> None:
        """Update the queue of waiting tasks from each framework's declared demand and usage."""
        self._is_changed |= self.waits.refresh(view, now_s, self.guesses, self._on_failure)

    def claimed(self, contender: Contender, need_name: str, grant: Grant) -> None:
        """Record that a transaction has launched a task for the `Need` named `need_name`."""
        self.is_stale = True
        self.waits.claimed(contender, need_name, grant.resources.plain.scalars)
        self.vacancies.changed((grant.agent_id,))
        taken = grant.resources.unreserved.scalars
        self.calendar.use(grant.agent_id, taken, lambda each: each.is_for(contender, need_name))
        for booking in self.calendar.on(grant.agent_id):
            if booking.is_for(contender, need_name):
                booking.charged = least(booking.charged, booking.kept)

    def forget_agent(self, agent_id: str) -> None:
        self.reach_index.stale = True
        self.timeline.agents.pop(agent_id, None)
        for revocation in self.notices:
            if revocation.agent_id == agent_id:
                self.notices.ended(revocation)

    def current(self, rules: Headroom, now_s: float) -> list[Wait]:
        """Return the queue entries that a scheduling pass should serve now.

        Entries are skipped if their framework is not admitted, or recently left a booking unused.
        """
        unadmitted, left_s = rules.admission.waiting, now_s - self._options.revocation_patience_s
        return [
            wait
            for wait in self.waits
            if wait.lapsed_until_s <= now_s
            and wait.contender.framework_id not in unadmitted
            # Skip removed frameworks. The plan allocator may call this method before `refresh` has
            # dropped their entries.
            and self._roster.contender(*wait.contender.pair) is wait.contender
            # A framework keeps the resources preempted for it during a short disconnection.
            and (wait.away_s == math.inf or (wait.paid and wait.away_s > left_s))
        ]

    def _needs_no_pass(
        self, view: ClusterView, rules: Headroom, waits: Sequence[Wait], now_s: float
    ) -> bool:
        """Return whether nothing competes for resources, so the scheduling pass can be skipped.

        Frameworks then choose their agents freely.
        """
        if rules.holds.lent or (waits and self.timeline.agents):
            return False
        if not waits:
            return True
        if any(wait.need.service for wait in waits) and self.reach_index.at(now_s).draining:
            return False
        if any(wait.need.gang or wait.paid or wait.is_guess for wait in waits):
            return False
        if any(wait.has_grown and wait.contender.refusals for wait in waits):
            return False
        if rules.quota.has_unmet_guarantee and any(wait.need.preemptible for wait in waits):
            # Only a booking gives preemptible work the resources that a guarantee leaves idle.
            return False
        if rules.has_rules and any(wait.contender.watching for wait in waits):
            # A shared-state scheduler relies on the `Outlook` from a scheduling pass to avoid
            # launches that a rule, such as quota, would reject.
            return False
        if self._roster.is_alone() and len(waits) == len(waits[0].contender.needs) == 1:
            # Record a booking time, so that these tasks are first in line when a competitor
            # arrives.
            waits[0].booked_s = min(waits[0].booked_s, now_s)
            return True
        until_s = min(wait.since_s for wait in waits) + self._options.revocation_patience_s
        tasks = sum(wait.count for wait in waits)
        if until_s <= now_s or tasks > _MAX_ROOMY_TASKS or any(w.keeps_booking for w in waits):
            return False
        reach = self.reach_index.at(now_s)
        for size, mask in {(w.need.resources, reach.of_need(w.contender, w.need)) for w in waits}:
            agents = self.vacancies.with_room(view, reach, size, mask)
            if next(islice(agents, tasks, None), None) is None:
                return False
        self.wake_s = min(self.wake_s, until_s)
        return True

    def is_round_due(self, now_s: float) -> bool:
        return now_s >= self._round_s

    def units(self, view: ClusterView, now_s: float, leaving: Iterable[Notice] = ()) -> Units:
        """Return the running tasks, treating those in `leaving` as already being preempted."""
        noticed = self.notices.beneficiaries | {
            (n.task.framework_id, n.task.task_id): "" for n in leaving
        }
        has_agent = self._agents.__contains__
        return Units(view, now_s, noticed, self._killed_s, has_agent, self._on_failure)

    def run_pass(
        self,
        policy: Policy,
        rules: Headroom,
        now_s: float,
        *,
        is_round: bool = True,
        is_thorough: bool = False,
        leaving: Sequence[Notice] = (),
    ) -> Pass:
        """Run a scheduling pass without applying it. Its tentative usage stays in `rules`."""
        units = self.units(policy.view, now_s, leaving)
        model = Model(self._agents, policy, rules, units, now_s, self._on_failure)
        model.misses_work = any(
            wait.away_s <= now_s <= wait.away_s + LAPSE_S for wait in self.waits
        )
        exempt = {pair for pairs in self.preempting.values() for pair in pairs}
        preemption = Preemption(self.victim_policy, is_round, exempt, is_thorough)
        done = Pass(model, self.vacancies, preemption)
        done.lending.begin()
        # Tasks that are about to exit no longer count against their user's fair share.
        agent_ids = [*(each.agent_id for each in self.notices), *(n.task.agent_id for n in leaving)]
        for agent_id in dict.fromkeys(agent_ids):
            for unit in units.on(agent_id) if agent_id not in self.preempting else ():
                if unit.is_leaving and unit not in model.stopped:
                    model.stop(unit)
        done.run()
        return done

    def _apply(self, done: Pass, now_s: float, *, may_preempt: bool) -> None:
        self.calendar = results.calendar_of(done)
        self.outlooks = results.outlooks_of(done, self.calendar)
        self.waiting_since_s = min((each.since_s for each in done.verdicts), default=math.inf)
        # Keep the new loans that the master has not fetched yet, because a transaction may
        # already have started tasks on the borrowed CPUs.
        self.pauses = {key: each for key, each in self.pauses.items() if each.until_s is not None}
        self.pauses |= {(each.framework_id, each.task_id): each for each in done.lending.changes()}
        units = done.model.units
        self._killed_s = units.killed_s
        if may_preempt:
            notices = list(results.notices_of(done))
            view = done.model.policy.view
            self.notices.keep_only(view, {(n.task.framework_id, n.task.task_id) for n in notices})
            self.notices.give(notices)
            if done.preemptor.is_round and (self.notices.new or units.agents_read > _MANY_AGENTS):
                self._round_s = now_s + self.interval_s
            if self.victim_policy is not None:
                self.notices.new += revocations_for(results.offers_in_the_way(done, self.calendar))
        self._remember(done, now_s)
        self.places = results.places_of(done)
        wake_s = max(done.wake_s, self._round_s)
        has_started = any(each.state in _PLACED for each in self.calendar)
        if has_started or self.notices or wake_s <= now_s:
            # Run another pass soon. The allocator must poll, because it gets no event when a
            # framework launches tasks on the whole of an offer.
            wake_s = min(wake_s if wake_s > now_s else math.inf, now_s + self.interval_s)
        elif done.preemptor.budget.is_exceeded:
            # Search the next sample of agents, but ever more rarely while nothing changes.
            wake_s = min(wake_s, now_s + max(self.interval_s, (now_s - self._changed_s) / 16))
        self.wake_s = min(self.wake_s, wake_s, units.next_overdue_s() or math.inf)

    def _remember(self, done: Pass, now_s: float) -> None:
        """Update each `Wait` with the results that the next scheduling pass depends on."""
        by_wait: dict[Wait, list[Booking]] = {}
        for booking in self.calendar:
            by_wait.setdefault(booking.wait, []).append(booking)
        turns = {booking.wait: turn for turn, booking in enumerate(done.model.bookings)}
        is_offer_due = now_s >= self._offered_s + self.interval_s
        self._offered_s = now_s if is_offer_due else self._offered_s
        for wait, verdict in done.verdicts.items():
            bookings = by_wait.get(wait, [])
            placed = [each for each in bookings if each.state in _PLACED]
            freeing = sum(each.count for each in placed if each.state is State.FREEING)
            wait.borrowing = sum(each.count for each in placed if each.is_borrowing)
            if (freeing or wait.borrowing) and not wait.paid:
                wait.deficit = done.model.deficit
            if any(each.is_new for each in verdict.victims):
                wait.preempted_s, wait.preempted_turn = now_s, turns.get(wait, 0)
            elif not wait.paid:
                wait.preempted_s = math.inf
            wait.freeing = freeing
            wait.paid = max(freeing, min(wait.paid, sum(each.count for each in placed)))
            wait.gpu_agents = _gpu_agents(done.model, wait, placed) if wait.paid else ()
            is_owed = verdict.is_entitled or (freeing and wait.entitled_s < math.inf)
            wait.entitled_s = min(wait.entitled_s, now_s) if is_owed else math.inf
            if wait.keeps_booking and verdict.is_small and not wait.is_small:
                # This pass served the task first, but the next one may let other work overtake it.
                self.wake_s = min(self.wake_s, now_s + _MIN_INTERVAL_S)
            _remember_place(wait, verdict, now_s, is_placed=bool(placed))
            victims = (each.unit.first.agent_id for each in verdict.victims)
            # Tasks that have preempted go first, so they must not stray onto a later booking.
            own = placed if wait.paid else bookings
            wait.agents = dict.fromkeys(chain((each.agent_id for each in own), victims))
            wait.placed_on = {each.agent_id for each in placed}
            # A new loan frees its CPUs right after this pass, and must keep its turn until then.
            offerable = [each for each in placed if each.is_offerable or each.is_borrowing]
            if is_offer_due or wait.ready_s == math.inf or wait.has_grown:
                self.due += (b for b in offerable if b.kept and (b.is_firm or wait.has_grown))
            wait.has_grown = False
            self._check_use(wait, [] if freeing else offerable, done.model.policy, now_s)
        _date_overtaken_places(done.verdicts)

    def _check_use(
        self, wait: Wait, ready: Iterable[Booking], policy: Policy, now_s: float
    ) -> None:
        """Release the ready bookings of `wait` if its framework has left them unused too long."""
        ready = list(ready)
        wait.ready_s = min(wait.ready_s, now_s) if ready else math.inf
        hold_s = policy.hold_s if wait.paid else self._options.revocation_hold_s
        # Keep the bookings if all of their resources are on offer (`kept` is empty), because the
        # framework may be collecting offers.
        if now_s >= wait.ready_s + max(_MIN_HOLD_S, hold_s) and any(each.kept for each in ready):
            self.lapse(wait, now_s)

    def lapse(self, wait: Wait, now_s: float) -> None:
        """Ignore `wait` for LAPSE_S, and release its bookings in the next allocation cycle."""
        self.lapses += bool(wait.paid)
        wait.lapse(now_s)
        self.is_stale = self._is_changed = True
        self.wake_s = min(self.wake_s, now_s + _MIN_INTERVAL_S)


def _remember_place(wait: Wait, verdict: Verdict, now_s: float, *, is_placed: bool) -> None:
    if verdict.future is not None:
        wait.is_small = verdict.is_small
    if verdict.keeps_booking:
        if not wait.keeps_booking:
            wait.booked_s = now_s + verdict.turn * _TURN_S
        wait.lends_s = verdict.lends_s
        wait.is_near, wait.is_promised = verdict.is_near, verdict.is_promised
    elif not is_placed:
        wait.give_up_place()


def _date_overtaken_places(verdicts: Mapping[Wait, Verdict]) -> None:
    """Keep each small task that has given way in this pass behind the work that it gave way to."""
    latest_s = -math.inf
    booked = (wait for wait, verdict in verdicts.items() if verdict.keeps_booking)
    for wait in sorted(booked, key=lambda each: verdicts[each].turn):
        if wait.is_small and not wait.is_promised and wait.booked_s < latest_s:
            wait.booked_s = latest_s + _TURN_S
        latest_s = max(latest_s, wait.booked_s)


def _gpu_agents(model: Model, wait: Wait, placed: Iterable[Booking]) -> set[str]:
    """Return the booked agents on which GPU tasks were stopped, in this pass or an earlier one."""
    booked = {each.agent_id for each in placed}
    return {a for a in booked if a in wait.gpu_agents or model.site(a).has_stopped_gpu_tasks()}
