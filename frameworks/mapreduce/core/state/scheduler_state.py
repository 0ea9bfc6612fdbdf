"""Shared state of the scheduler core: jobs, agents and pending effects."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from frameworks.common.exclusion import ExclusionList
from frameworks.mapreduce.core.state import apply_records
from frameworks.mapreduce.core.state.cluster import Cluster
from frameworks.mapreduce.core.state.effects import Effect, Journal, KillAttempt
from frameworks.mapreduce.core.state.jobs import Job
from frameworks.mapreduce.core.state.journal import Record
from frameworks.mapreduce.core.state.options import Options
from frameworks.mapreduce.core.state.tasks import Attempt
from frameworks.mapreduce.model.ids import parse_attempt
from mesos_py.errors import NotFound
from mesos_py.resources import Resources


@dataclass(frozen=True, slots=True)
class Hold:
    """An agent held for one job's pending tasks (see `agent_hold`)."""

    job: int
    agent_id: str
    since_s: float


class State(apply_records.JournaledState):
    """The journaled state plus transient scheduling state.

    Attributes:
        revive: New work may fit offers that were declined earlier.
        restored_s: When the journal was replayed, or 0.0.
        launched_s: When the latest attempt was launched.
        offers_wanted: Offers are not suppressed.
        connected: The tracker is subscribed to the master.
        task_history: Mean task durations of opportunistic jobs, by job name and task kind.
        agent_sizes: See `SchedulerCore.set_agent_sizes`.
    """

    def __init__(self, options: Options) -> None:
        super().__init__(
            Cluster(), ExclusionList(options.agent_failures, options.exclude_s), options
        )
        self.now_s = 0.0
        self.restored_s = 0.0
        self.launched_s = 0.0
        self._effects: list[Effect] = []
        self._records: list[Record] = []
        self.revive = False
        self.declined = False
        self.offers_wanted = False
        self.connected = True
        self.speculated_s = 0.0
        self.agent_sizes: Mapping[str, Resources] | None = {}
        self.hold: Hold | None = None
        self.task_history: dict[tuple[str, str], float] = {}

    def advance_clock(self, now_s: float) -> float:
        """Advance the clock to `now_s`, never backwards, and return the current time."""
        self.now_s = max(self.now_s, now_s)
        return self.now_s

    def write(self, record: Record) -> None:
        """Apply a record and queue it for the journal ahead of any later effect."""
        apply_records.apply(self, record)
        self._records.append(record)

    def emit(self, effect: Effect) -> None:
        self._flush()
        self._effects.append(effect)

    def take(self) -> list[Effect]:
        self._flush()
        effects, self._effects = self._effects, []
        return effects

    def _flush(self) -> None:
        if self._records:
            self._effects.append(Journal(tuple(self._records)))
            self._records = []

    def kill(self, attempt: Attempt, why: str) -> None:
        """Request that an attempt be killed, keeping the first reason given."""
        if not attempt.kill_reason:
            attempt.kill_reason = why
            self.emit(KillAttempt(attempt.name))

    def job(self, job_id: str) -> Job:
        """Return the job with this id. Raises NotFound."""
        found = self.jobs.get(job_id)
        if found is None:
            raise NotFound("job", job_id)
        return found

    def attempt(self, name: str) -> Attempt | None:
        """Return the live attempt with this id, or None."""
        parsed = parse_attempt(name)
        job = None if parsed is None else self.jobs.get(parsed.job_id)
        return None if parsed is None or job is None else job.phase(parsed.kind).live.get(name)
