"""Facade of the I/O-free scheduler core.

Methods take the Unix time as `now_s`, clamped so that it never decreases. After each call the
tracker takes and executes the resulting effects, including the journal writes that
`SchedulerCore.restore` replays. Not thread-safe.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from frameworks.mapreduce.core import view_builders
from frameworks.mapreduce.core.allocation import needs, placement, slots
from frameworks.mapreduce.core.allocation.opportunism import Capacity
from frameworks.mapreduce.core.execution import (
    job_completion,
    periodic,
    results,
    worker_loss,
    worker_messages,
)
from frameworks.mapreduce.core.state import apply_records
from frameworks.mapreduce.core.state.effects import (
    AgentOffer,
    AttemptOutcome,
    Effect,
    ReviveOffers,
    SuppressOffers,
)
from frameworks.mapreduce.core.state.job_options import parse_job_options
from frameworks.mapreduce.core.state.journal import Record, Submitted
from frameworks.mapreduce.core.state.options import Options
from frameworks.mapreduce.core.state.scheduler_state import State
from frameworks.mapreduce.core.views import AgentView, JobView, TaskState, TaskView, Trouble
from frameworks.mapreduce.model.ids import Kind, checked_job_id
from frameworks.mapreduce.model.job import JobSpec, Split
from frameworks.mapreduce.model.messages import FromWorker
from mesos_py.errors import AlreadyExists, Conflict, InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.scheduler.needs import Need


@dataclass(frozen=True, slots=True)
class Demand:
    """A job's unmet demand: `count` tasks that each need `resources`.

    While no worker is running, `resources` includes a worker's own needs.
    """

    job_id: str
    kind: Kind
    count: int
    resources: Resources


class SchedulerCore:
    """The scheduler of all of a tracker's jobs, which turns events into effects."""

    def __init__(self, options: Options) -> None:
        self._state = State(options)

    # --- Jobs ------------------------------------------------------------------------------------

    def submit(self, spec: JobSpec, splits: Sequence[Split], now_s: float) -> None:
        """Add a job.

        Raises AlreadyExists for a known id, including a finished job that was not dropped, and
        InvalidValue for invalid properties.
        """
        state = self._state
        state.advance_clock(now_s)
        checked_job_id("job_id", spec.job_id)
        if spec.job_id in state.jobs:
            raise AlreadyExists(f"job {spec.job_id} already exists", job_id=spec.job_id)
        if spec.reduces < 0:
            raise InvalidValue("reduces", spec.reduces, "must be 0 or more")
        parse_job_options(spec.conf, len(splits))
        state.write(Submitted(spec, tuple(splits), state.now_s))
        state.revive = True
        job_completion.advance(state, state.jobs[spec.job_id])

    def kill(self, job_id: str, why: str, now_s: float) -> None:
        """Kill a job unless its outcome is already decided. Raises NotFound."""
        self._state.advance_clock(now_s)
        job_completion.stop(self._state, self._state.job(job_id), "killed", why)

    def finished(self, job_id: str, now_s: float) -> None:
        """Record that FinishJob completed. Repeats and unknown jobs are ignored."""
        self._state.advance_clock(now_s)
        job_completion.finished(self._state, job_id)

    def drop(self, job_id: str) -> None:
        """Remove a finished job from memory. Raises NotFound, or Conflict if it is unfinished."""
        job = self._state.job(job_id)
        if not job.ended:
            raise Conflict(f"job {job_id} has not ended", job_id=job_id, state=job.state)
        del self._state.jobs[job_id]

    # --- Cluster events --------------------------------------------------------------------------

    def offers(self, offers: Sequence[AgentOffer], now_s: float) -> None:
        """Accept or decline each offer immediately, so that rescinds need no handling."""
        self._state.advance_clock(now_s)
        placement.place(self._state, offers)

    def set_capacity(self, capacity: Capacity) -> None:
        """Share the cluster's idle resources among the opportunistic jobs."""
        slots.replan(self._state, capacity)

    def set_agent_sizes(self, sizes: Mapping[str, Resources] | None) -> None:
        """Set the total resources of each agent, so that retries can wait for busy agents.

        None means that the sizes have not arrived yet. If `sizes` is empty, recent offers are used
        instead.
        """
        self._state.revive |= sizes != self._state.agent_sizes and self.wants_agent_sizes()
        self._state.agent_sizes = sizes

    def started(self, attempt: str, now_s: float) -> None:
        """Handle TASK_RUNNING, killing the attempt if it is unknown."""
        self._state.advance_clock(now_s)
        results.started(self._state, attempt)

    def ended(self, attempt: str, end: AttemptOutcome, now_s: float) -> None:
        """Handle a terminal status update. Ended and unknown attempts are ignored."""
        self._state.advance_clock(now_s)
        results.ended(self._state, attempt, end)

    def on_message(self, agent_id: str, message: FromWorker, now_s: float) -> None:
        """Handle a worker message, killing any unknown attempt that it mentions."""
        self._state.advance_clock(now_s)
        worker_messages.handle(self._state, agent_id, message)

    def agent_lost(self, agent_id: str, now_s: float) -> None:
        """Handle the loss of an agent with its worker, attempts and map outputs."""
        self._state.advance_clock(now_s)
        worker_loss.agent_lost(self._state, agent_id)

    def worker_lost(self, agent_id: str, worker_id: str, why: str, now_s: float) -> None:
        """Fail the attempts of an executor that exited. Released workers are ignored.

        The agent still serves the worker's map outputs.
        """
        self._state.advance_clock(now_s)
        worker_loss.worker_lost(self._state, agent_id, worker_id, why)

    def link(self, up: bool, now_s: float) -> None:
        """Record whether the tracker is subscribed to the master (initially true).

        Heartbeat timeouts and speculation are suspended while it is not.
        """
        self._state.advance_clock(now_s)
        self._state.connected = up
        for worker in self._state.cluster.workers():
            worker.last_message_s = self._state.now_s
        periodic.reset_stall_timers(self._state)

    # --- Output ----------------------------------------------------------------------------------

    def committed(self, job_id: str, kind: Kind, task: int, now_s: float) -> None:
        """Record that a part file was committed. Ignored if no commit is pending."""
        self._state.advance_clock(now_s)
        results.committed(self._state, job_id, kind, task)

    def commit_failed(self, job_id: str, kind: Kind, task: int, why: str, now_s: float) -> None:
        """Fail an attempt whose part file is missing, and rerun its task.

        The tracker retries transient file system errors instead of reporting them here.
        """
        self._state.advance_clock(now_s)
        results.commit_failed(self._state, job_id, kind, task, why)

    def set_trouble(self, job_id: str, what: str, trouble: Trouble | None) -> None:
        """Set the error shown for the output operation `what`, or clear it with None."""
        job = self._state.jobs.get(job_id)
        if job is None:
            return
        if trouble is None or job.ended:
            job.troubles.pop(what, None)
        else:
            job.troubles[what] = trouble

    def output_failed(self, job_id: str, trouble: Trouble, now_s: float) -> None:
        """Handle a Commit or FinishJob that exhausted its retries.

        The job fails, unless it was already failed or killed.
        """
        self._state.advance_clock(now_s)
        job_completion.output_failed(self._state, job_id, trouble)

    # --- Time ------------------------------------------------------------------------------------

    def tick(self, now_s: float) -> float | None:
        """Run periodic checks and return the next deadline, or None if idle.

        Call this again after every other event.
        """
        self._state.advance_clock(now_s)
        return periodic.tick(self._state)

    # --- Queries ---------------------------------------------------------------------------------

    def take_effects(self) -> list[Effect]:
        """Remove and return the pending effects in execution order."""
        self._update_offer_demand()
        return self._state.take()

    def wants_capacity(self) -> bool:
        """Return whether any job depends on regular `set_capacity` calls."""
        return bool(slots.opportunistic_jobs(self._state))

    def wants_agent_sizes(self) -> bool:
        """Return whether an active job has failed tasks, whose retries need `set_agent_sizes`."""
        jobs = (job for job in self._state.current.values() if job.active)
        return any(phase.ended["failed"] for job in jobs for phase in job.phases())

    def waiting(self) -> list[Demand]:
        """Return the demand of tasks that are waiting for resources, for `state_waiting`."""
        state = self._state
        extra = EMPTY if any(state.cluster.workers()) else state.options.worker_needs
        return [
            Demand(job.job_id, phase.kind, phase.waiting.count, phase.rules.needs + extra)
            for job in state.current.values()
            if placement.has_work(job)
            for phase in job.phases()
            if phase.waiting.count and (phase.kind == "map" or job.reduces_may_start())
        ]

    def needs(self) -> list[Need]:
        """Return the total demand, for `request_resources`."""
        return needs.declared(self._state)

    def attempts(self) -> list[tuple[str, str]]:
        """Return (attempt id, agent id) of all live attempts, for reconciliation."""
        return [
            (attempt.name, attempt.agent_id)
            for job in self._state.jobs.values()
            for attempt in job.live()
        ]

    def view(self, job_id: str) -> JobView:
        """Return a job's status. Raises NotFound."""
        return view_builders.job_views(self._state, [self._state.job(job_id)])[0]

    def views(self) -> list[JobView]:
        """Return the status of all jobs in submission order."""
        return view_builders.job_views(self._state, self._state.jobs.values())

    def tasks(
        self,
        job_id: str,
        kind: Kind | None = None,
        state: TaskState | None = None,
        since: int = 0,
        limit: int = 1000,
    ) -> list[TaskView]:
        """Return up to `limit` matching tasks from offset `since`, maps first. Raises NotFound."""
        return view_builders.task_views(self._state.job(job_id), kind, state, since, limit)

    def agents(self) -> list[AgentView]:
        return view_builders.agent_views(self._state)

    # --- Failover --------------------------------------------------------------------------------

    def restore(self, records: Iterable[Record], now_s: float) -> None:
        """Rebuild the state from journal records. Call this once, before any other method.

        Launched attempts count as running until the caller reconciles `attempts()`. Unconfirmed
        Commit and FinishJob effects are emitted again. Each job's records must be in write order,
        without a torn last record. Raises InvalidValue if they are inconsistent.
        """
        state = self._state
        # Merge the per-job journals by time.
        for record in sorted(records, key=lambda record: record.at_s):
            apply_records.apply(state, record)
            state.advance_clock(record.at_s)
        state.restored_s = state.advance_clock(now_s)
        for worker in state.cluster.workers():
            worker.confirmed = False
            worker.last_message_s = state.now_s
        for job in list(state.jobs.values()):
            results.resume(state, job)
        state.revive = True

    def _update_offer_demand(self) -> None:
        """Revive or suppress offers as needed. This scans every job, so it runs once per batch."""
        state = self._state
        wants = any(placement.has_work(job) for job in state.current.values())
        if wants and (not state.offers_wanted or (state.revive and state.declined)):
            state.emit(ReviveOffers())
            state.offers_wanted, state.declined = True, False
        elif state.offers_wanted and not wants:
            state.emit(SuppressOffers())
            state.offers_wanted = False
        state.revive = False
