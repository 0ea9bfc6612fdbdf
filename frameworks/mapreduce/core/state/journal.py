"""Journal records, from which `SchedulerCore.restore` rebuilds its state.

Every record except WorkerGone belongs to one job (see `job_of`), so each job can have its own
journal. Times are Unix timestamps. Tags and field names are part of the stored format.
"""

from __future__ import annotations

from typing import Literal

import msgspec

from frameworks.mapreduce.model.ids import parse_attempt
from frameworks.mapreduce.model.job import JobSpec, Split
from frameworks.mapreduce.model.work import Counters, Failure, MapDone
from mesos_py.errors import InvalidValue

Level = Literal["host", "rack", "any"]


class Submitted(msgspec.Struct, frozen=True, tag="Submitted"):
    spec: JobSpec
    splits: tuple[Split, ...]
    at_s: float


class Launched(msgspec.Struct, frozen=True, tag="Launched"):
    """Record written before an attempt launches, so that its number is never reused.

    `level` is its data locality ("any" for reduces). `twin` marks a speculative attempt.
    """

    attempt: str
    agent_id: str
    hostname: str
    worker_id: str
    level: Level
    twin: bool
    at_s: float


class AttemptEnded(msgspec.Struct, frozen=True, tag="AttemptEnded"):
    """Record of an attempt that ended without a usable result. `failure` is set if it failed."""

    attempt: str
    how: Literal["failed", "lost", "preempted", "killed"]
    why: str
    failure: Failure | None
    at_s: float


class MapOutputKept(msgspec.Struct, frozen=True, tag="MapOutputKept"):
    """Record of the successful map attempt whose output reduces will fetch."""

    attempt: str
    done: MapDone
    at_s: float


class OutputsLost(msgspec.Struct, frozen=True, tag="OutputsLost"):
    """Record of one job's map outputs that are no longer available.

    `fetch` is true if reduces reported fetch failures, and false if the agent was lost.
    """

    attempts: tuple[str, ...]
    why: str
    fetch: bool
    at_s: float


class CommitChosen(msgspec.Struct, frozen=True, tag="CommitChosen"):
    """Record of the one attempt allowed to commit a task's part file of `part` bytes."""

    attempt: str
    part: int
    counters: Counters
    at_s: float


class Committed(msgspec.Struct, frozen=True, tag="Committed"):
    attempt: str
    at_s: float


class CommitFailed(msgspec.Struct, frozen=True, tag="CommitFailed"):
    """Record of a commit whose part file was missing, which fails the attempt."""

    attempt: str
    failure: Failure
    at_s: float


class Stopping(msgspec.Struct, frozen=True, tag="Stopping"):
    """Record of a job's outcome, with the failure and attempt that caused it, if any."""

    job_id: str
    outcome: Literal["succeeded", "failed", "killed"]
    why: str
    failure: Failure | None
    attempt: str
    at_s: float


class OutputFailed(msgspec.Struct, frozen=True, tag="OutputFailed"):
    """Record of a job whose tasks succeeded but whose output could not be committed."""

    job_id: str
    failure: Failure
    at_s: float


class JobEnded(msgspec.Struct, frozen=True, tag="JobEnded"):
    """Record that a job's output is finalized and its cleanup is done."""

    job_id: str
    at_s: float


class WorkerGone(msgspec.Struct, frozen=True, tag="WorkerGone"):
    """Record of a lost or released worker."""

    agent_id: str
    worker_id: str
    at_s: float


Record = (
    Submitted
    | Launched
    | AttemptEnded
    | MapOutputKept
    | OutputsLost
    | CommitChosen
    | Committed
    | CommitFailed
    | Stopping
    | OutputFailed
    | JobEnded
    | WorkerGone
)


def job_of(record: Record) -> str | None:
    """Return a record's job id, or None for WorkerGone. Raises InvalidValue for a bad id."""
    if isinstance(record, WorkerGone):
        return None
    if isinstance(record, Submitted):
        return record.spec.job_id
    if isinstance(record, (Stopping, OutputFailed, JobEnded)):
        return record.job_id
    attempt = record.attempts[0] if isinstance(record, OutputsLost) else record.attempt
    name = parse_attempt(attempt)
    if name is None:
        raise InvalidValue("journal.attempt", attempt, "is not a valid attempt id")
    return name.job_id
