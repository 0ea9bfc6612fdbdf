"""The job scheduler, which processes jobs in rounds and manages its framework subscriptions.

The caller must make all writes of a round durable before it sends the round's calls or any reply,
and before it passes in more input. A restarted scheduler then knows every task that may exist.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from frameworks.jobs.core import events
from frameworks.jobs.core.control import attempts, jobs, notifications, trails
from frameworks.jobs.core.control import clock as wall_clock
from frameworks.jobs.core.placement import adoption, claims, demand, ranks, repeats
from frameworks.jobs.core.placement.gangs import could_fit
from frameworks.jobs.core.placement.placer import find_blocker, has_room
from frameworks.jobs.core.state.framework import Framework, Link
from frameworks.jobs.core.state.pace import Pace
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.room import Room
from frameworks.jobs.core.state.state import SWEEP_S, State
from frameworks.jobs.core.state.store import Write
from frameworks.jobs.core.submissions import (
    admission,
    conditions,
    deadlines,
    endings,
    holds,
    image_tags,
    sources,
)
from frameworks.jobs.core.templates import inputs, refreshes
from mesos_py.allocation import Outlook
from mesos_py.base.clock import Clock
from mesos_py.model import image_lookups
from mesos_py.scheduler.outcomes import is_framework_removed
from mesos_py.security.caller import Policy
from mesos_py.v1.cell_pb2 import Watch
from mesos_py.v1.jobs_pb2 import Input
from mesos_py.v1.scheduler_pb2 import Call, Calls, Event
from mesos_py.v1.services_pb2 import Update
from mesos_py.v1.types_pb2 import GraceLimits

# API requests are answered only between scheduling rounds, so rounds must be short.
JOBS_PER_ROUND: Final = 50
RECONNECT_S: Final = 5.0
MAX_TORN_DOWN: Final = 10
# The interval between full task reconciliations, which find orphan tasks and lost tasks that have
# returned. The interval grows with the subscription's age, because orphans mostly appear while
# agents re-register with a new leader.
_MIN_FULL_SWEEP_S: Final = 60.0
_MAX_FULL_SWEEP_S: Final = 86400.0
_FULL_SWEEP_AGES: Final = 3
_RECONCILE_POLL_S: Final = 0.25
_MAX_WAKE_PAUSE_S: Final = 2.0
_AFTER_ERROR_S: Final = 10.0


@dataclass(slots=True)
class Effects:
    """The output of a scheduling round. The caller must apply the fields in order.

    Attributes:
        writes: Changes to the registry, each of which is atomic.
        services: Changes to the addresses of services, for all agents.
        opens: New scheduler streams, and the principal of each.
    """

    writes: list[Write] = field(default_factory=list)
    opens: list[tuple[int, str | None]] = field(default_factory=list)
    calls: list[tuple[int, Calls]] = field(default_factory=list)
    closes: list[int] = field(default_factory=list)
    services: Update | None = None


def _reraise(name: str, error: Exception) -> None:
    raise error


def _may_fit(job: Job, room: Room | None) -> bool:
    return room is not None and any(room.fits(want.version.spec.task.size) for want in job.wants)


class JobScheduler:
    """The scheduler for all jobs of a cluster.

    Attributes:
        on_error: Called with a job's name and the exception if processing the job fails. If the
            callback returns, the other jobs continue.
    """

    def __init__(
        self,
        records: Mapping[str, bytes],
        *,
        policy: Policy,
        clock: Clock,
        new_id: Callable[[], str],
        durable: bool = True,
        default_user: str = "root",
        copy_id: str = "",
    ) -> None:
        """Load the scheduler's state from stored records. Raises InvalidValue for a bad record."""
        self.state = State(records, policy, new_id, clock.now(), copy_id)
        wall_clock.limit_stored_times(self.state)
        self.clock, self.durable, self.default_user = clock, durable, default_user
        self.on_error: Callable[[str, Exception], None] = _reraise
        # The master's limits on kill grace periods, or None if they are unknown.
        self.grace_limits: GraceLimits | None = None
        self._streams: dict[int, tuple[Framework, Link]] = {}
        self._numbers = itertools.count(1)
        self._effects = Effects()
        self._received = False
        self._timer_handlers: dict[str, Callable[[Framework, Link], None]] = {
            "declare": lambda framework, _: demand.declare(self.state, framework),
            "reconcile": lambda _, link: link.session.repeat_reconciliation(),
            "sweep": self._sweep,
            "wake": self._wake_watchers,
            "watch": self._update_watch,
        }

    @property
    def changes(self) -> int:
        """A number that grows whenever stored state or a submission changes."""
        return self.state.journal.changes + self.state.ledger.changes

    def read_clock(self) -> None:
        """Update the state's time. Call this before any input is handled."""
        wall_clock.advance(self.state, self.clock.now())

    def next_s(self) -> float | None:
        """Return the monotonic time at which to call `step` next, or None if nothing is pending."""
        s = self.state
        if s.rewind.hold:
            return s.now_s if s.journal or self._received else None
        return s.now_s if s.dirty or s.journal or self._received else s.timers.next_s()

    def follow_registry(self, message: Input) -> None:
        """Apply the master's information about a registry restore.

        Call this before handling the events and requests in the same `message`.
        """
        s = self.state
        self.read_clock()
        if s.rewind.hold and not message.hold:
            # The master had suspended launches and kills during registry recovery, and now allows
            # them again. Restart the timeouts that count from the scheduler's start.
            s.started_s = s.now_s
        s.rewind.hold = message.hold
        repeats.on_rewind(s, message.rewind)
        for each in message.reported:
            adoption.on_reported(s, each)

    def follow_agents(self, message: Input) -> None:
        """Note which agents are out of contact."""
        s = self.state
        if message.no_longer_absent:
            # An agent that had left the cluster may be back, even under a new ID.
            s.unavailable_outputs.clear()
        changed = {*message.absent_agents, *s.absent_agents.intersection(message.no_longer_absent)}
        if not changed:
            return
        s.absent_agents.update(message.absent_agents)
        s.absent_agents.difference_update(message.no_longer_absent)
        for framework in s.frameworks.values():
            for task_id, job in framework.tasks.items():
                if job.submission is not None and job.attempts[task_id].agent_id in changed:
                    s.ledger.touch(job.submission)

    def receive(self, stream: int, batch: Iterable[Event]) -> None:
        """Apply events from the master."""
        if stream not in self._streams:
            return
        s, (framework, link) = self.state, self._streams[stream]
        self.read_clock()
        self._received = True
        link.session.receive(batch)
        items = [each for each in link.session.take_items() if isinstance(each, Event)]
        for event in items:
            self._on_event(framework, link, event)
            s.journal.seal()
        if (error := link.session.fatal) is not None:
            self._effects.closes.append(stream)
            self.closed(stream, error.message)
            if is_framework_removed(error) and framework.id in s.frameworks:
                self._on_teardown(framework)
        elif any(each.type in (Event.CELL, Event.COMMIT_RESULT) for each in items):
            self._refresh_room(framework, link)

    def closed(self, stream: int, reason: str) -> None:
        """Handle the end of a stream. The framework subscribes again."""
        if stream not in self._streams:
            return
        s, (framework, link) = self.state, self._streams.pop(stream)
        self.read_clock()
        framework.link, framework.problem = None, reason
        for task_id, job in framework.tasks.items():
            job.attempts[task_id].confirmed = job.attempts[task_id].kill_sent = False
        session = link.session
        if session.tearing_down or (session.fatal and self._is_unused(framework)):
            s.remove_framework(framework)
        else:
            pause_s = 1.0 if session.subscribed else RECONNECT_S
            s.remind("connect", framework.id, link.opened_s + pause_s)

    def step(self) -> Effects:
        """Run one scheduling round, and return the effects that the caller must apply."""
        s = self.state
        self.read_clock()
        self._received = False
        if not s.rewind.hold:
            self._run_jobs()
            self._effects.services = s.addresses.take_update()
        for framework, link in self._streams.values():
            self._flush(link)
            if link.session.reconciling:
                s.remind("reconcile", framework.id, s.now_s + _RECONCILE_POLL_S)
            for job in list(itertools.islice(framework.queued, link.commits.remaining)):
                s.wake(job)
        s.round += 1
        effects, self._effects = self._effects, Effects()
        effects.writes = s.journal.take()
        return effects

    def _run_jobs(self) -> None:
        s = self.state
        self._run_timers(skip="declare")
        if due := list(itertools.islice(s.dirty, JOBS_PER_ROUND)):
            ranks.inherit(s, due)
        for job in sorted(due, key=demand.precedence):
            # An earlier job in this round may have taken the resources that this job was woken for.
            if (waker := s.dirty.pop(job)) is None or _may_fit(job, waker.room):
                self._run_job(job)
        self._run_timers()

    def _run_timers(self, skip: str = "") -> None:
        s = self.state
        for kind, name in list(s.timers.due(s.now_s)):
            if kind == skip:
                s.remind(kind, name, s.now_s)
            elif kind == "job":
                s.wake(s.jobs[name])
            elif (framework := s.frameworks.get(name)) is None:
                continue
            elif kind == "connect":
                self._connect(framework)
            elif framework.link is not None and framework.link.session.subscribed:
                self._timer_handlers[kind](framework, framework.link)

    def _run_job(self, job: Job) -> None:
        s = self.state
        for framework in s.frameworks.values():
            framework.queued.pop(job, None)
            if framework.watchers.pop(job, None) is not None:
                s.sweep_soon(framework)
                if job.wants:
                    s.demand_changed(framework)
        try:
            adoption.adopt(s, job)
            deadlines.enforce(s, job)
            jobs.reconcile(s, job, has_room, find_blocker, could_fit)
            repeats.withhold(s, job)
            inputs.publish(s, job)
            inputs.supply(s, job)
            image_tags.resolve(s, job)
            conditions.withhold(s, job)
            conditions.wait_for_namesakes(s, job)
            holds.withhold(s, job)
            sources.cancel_if_orphaned(s, job)
            trails.withhold(s, job)
            admission.withhold(s, job)
            claims.place(s, job)
            refreshes.send(s, job)
            notifications.watch_time_limits(s, job)
            notifications.watch_outages(s, job)
            endings.settle(s, job)
        except Exception as error:
            self.on_error(job.name, error)
            job.wants = []
            s.dirty.pop(job, None)
            s.wake(job, s.now_s + _AFTER_ERROR_S)
        s.journal.seal()
        # Do not wake the dependents of a job that is waiting itself. A rollback can create a cycle
        # of waiting jobs, which would wake each other forever.
        if job.update is None or job.update.state != "waiting":
            s.dirty.update(s.dependents.pop(job.name, {}))

    def _flush(self, link: Link) -> None:
        while (calls := link.session.take_calls()) is not None:
            self._effects.calls.append((link.stream, calls))

    def _connect(self, framework: Framework) -> None:
        s = self.state
        link = framework.connect(next(self._numbers), s.new_id() + s.new_id(), self.clock)
        self._streams[link.stream] = framework, link
        self._effects.opens.append((link.stream, framework.account.owner))
        self._effects.calls.append((link.stream, link.session.opening()))

    def _on_event(self, framework: Framework, link: Link, event: Event) -> None:
        s = self.state
        if event.type == Event.UPDATE:
            events.on_status(s, framework, link, event.update.status)
        elif event.type == Event.COMMIT_RESULT:
            events.on_result(s, framework, link, event.commit_result)
        elif event.type == Event.INVERSE_OFFERS:
            events.on_inverse_offers(s, framework, link, event)
        elif event.type == Event.RESCIND_INVERSE_OFFER:
            events.on_rescind(s, framework, event.rescind_inverse_offer.inverse_offer_id.value)
        elif event.type == Event.MESSAGE:
            if event.message.executor_id.value == image_lookups.EXECUTOR_ID:
                image_tags.on_answer(s, event.message)
            else:
                refreshes.on_message(s, framework, event.message)
        elif event.type == Event.OFFERS:
            link.session.decline([offer.id.value for offer in event.offers.offers], None)
        elif event.type == Event.SUBSCRIBED:
            framework.problem = ""
            known = [(task, job.attempts[task].agent_id) for task, job in framework.tasks.items()]
            link.session.reconcile_until_answered([*known, *framework.stale.items()])
            s.timers.set(("sweep", framework.id), s.now_s + SWEEP_S)
            s.demand_changed(framework)
            self._update_watch(framework, link)
        elif event.type == Event.REFUSED and event.refused.call == Call.WATCH_CELL:
            # The next `_sweep` sends WATCH_CELL again.
            framework.problem, link.room = event.refused.message, None
            link.session.watch_cell(None)
            s.sweep_soon(framework)

    def _update_watch(self, framework: Framework, link: Link) -> None:
        wanted = framework.watchers or self.state.now_s < framework.watch_until_s
        link.session.watch_cell(Watch() if wanted else None)
        if not wanted:
            link.room, framework.problem = None, ""

    def _refresh_room(self, framework: Framework, link: Link) -> None:
        s, view, previous = self.state, link.session.cell(), link.room
        if view is None:
            link.room = None
            return
        framework.problem = ""
        link.room = Room(view, framework.account.role, link.commits, previous)
        if previous is None:
            s.dirty.update(dict.fromkeys(sorted(framework.watchers, key=demand.precedence)))
            return
        self._on_outlook(framework, previous.view.outlook, view.outlook)
        if framework.active_watchers():
            s.remind("wake", framework.id, max(s.now_s, framework.wake_s))
        if framework.review_s < math.inf:
            s.remind("declare", framework.id, max(s.now_s, framework.review_s))

    def _on_outlook(self, framework: Framework, old: Outlook, new: Outlook) -> None:
        """Wake the jobs that the master has booked new resources for, or no longer blocks."""
        if new is old:
            return
        s = self.state
        names = {name for name, counts in new.ready.items() if counts != old.ready.get(name)}
        found = (s.jobs.get(name) for name in names | (old.blocked - new.blocked))
        for job in sorted(
            (j for j in found if j and j in framework.watchers), key=demand.precedence
        ):
            # Reset the backoff, because earlier rejections predate the master's new decision.
            job.pace = Pace()
            s.wake(job)
        for name in new.blocked - old.blocked:
            if (blocked := s.jobs.get(name)) is not None:
                claims.on_blocked(s, blocked)

    def _wake_watchers(self, framework: Framework, link: Link) -> None:
        s, room, items = self.state, link.room, 0
        if room is None:
            return
        watchers = framework.watchers
        woken = (j for j in framework.active_watchers() if watchers[j] or _may_fit(j, room))
        for job in sorted(woken, key=demand.precedence):
            if job not in framework.queued:
                items += len(room.view.agents) + len(job.attempts)
                only_room = not watchers[job] and s.dirty.get(job, framework) is framework
                s.dirty[job] = framework if only_room else None
        framework.wake_s = s.now_s + min(_MAX_WAKE_PAUSE_S, items * demand.PAUSE_PER_ITEM_S)

    def _sweep(self, framework: Framework, link: Link) -> None:
        """Reconcile tasks whose end may never be reported, and tear down an unused framework.

        This repeats every SWEEP_S only while something is pending, such as a lost task or an
        unanswered commit.
        """
        s = self.state
        is_unused = self._is_unused(framework)
        # A teardown would kill any tasks that the scheduler does not know about (orphans). Tear
        # down only after a recent reconciliation of all tasks. Ignore a reconciliation from just
        # after subscribing, when agents may not have reported their tasks yet.
        earliest_s = max(link.opened_s + _MIN_FULL_SWEEP_S, s.now_s - _MIN_FULL_SWEEP_S)
        if is_unused and earliest_s <= link.reconciled_s:
            # Keep the framework's record until the master closes the stream, in case the TEARDOWN
            # call is lost.
            s.retire_framework(framework)
            link.session.close(teardown=True)
            return
        claimed = {task_id for commit in link.commits for task_id in commit.task_ids}
        live = (job.attempts[task] for task, job in framework.tasks.items() if task not in claimed)
        doubtful = [(a.task_id, a.agent_id) for a in live if a.lost_s or not a.ran]
        pause_s = _MIN_FULL_SWEEP_S
        if not (is_unused or framework.stale or framework.orphans):
            age_s = link.reconciled_s - link.opened_s
            pause_s = min(max(pause_s, _FULL_SWEEP_AGES * age_s), _MAX_FULL_SWEEP_S)
        if link.reconciled_s + pause_s <= s.now_s:
            link.reconciled_s = s.now_s
            link.session.reconcile([])
            doubtful += [*framework.stale.items(), *framework.orphans.items()]
        if doubtful:
            link.session.reconcile(doubtful)
        self._update_watch(framework, link)
        is_lingering = s.now_s < framework.watch_until_s
        if doubtful or claimed or is_unused or is_lingering or framework.problem:
            s.sweep_soon(framework)
        s.remind("sweep", framework.id, link.reconciled_s + pause_s)

    def _is_unused(self, framework: Framework) -> bool:
        busy = framework.tasks or framework.stale or framework.orphans or framework.watchers
        if busy or self.state.now_s < framework.watch_until_s:
            return False
        # Search the newest jobs first, because a recently busy framework probably runs one of them.
        newest_first = reversed(self.state.jobs.values())
        return all(self.state.find_framework(job.current) is not framework for job in newest_first)

    def _on_teardown(self, framework: Framework) -> None:
        """Stop the jobs of a torn-down framework, and remember its task IDs.

        An agent may miss the teardown, and the next leading master then accepts that agent's tasks
        again. The stored IDs let the scheduler kill those tasks.
        """
        s = self.state
        for job in jobs.ended_by_teardown(s, framework):
            jobs.stop(s, job, f"stopped because framework {framework.id} was torn down")
            s.journal.seal()
        for task_id, job in list(framework.tasks.items()):
            s.set_stale(framework, task_id, job.attempts[task_id].agent_id)
            attempts.record_end(s, job, job.attempts[task_id], "killed", None)
            attempts.remove(s, job, job.attempts[task_id])
            s.journal.seal()
        framework.orphans.clear()
        s.dirty.update(dict.fromkeys(framework.watchers))
        s.retire_framework(framework)
        s.timers.cancel(("connect", framework.id))
        kept = [each for each in s.frameworks.values() if each.retired and each.link is None]
        for each in kept[:-MAX_TORN_DOWN] if framework.stale else [framework]:
            s.remove_framework(each)
