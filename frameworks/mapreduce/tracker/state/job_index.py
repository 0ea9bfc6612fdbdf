"""The tracker's in-memory index of jobs, attempts and workers, built from journal records."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from frameworks.mapreduce.core.state import journal as records
from frameworks.mapreduce.model.ids import parse_attempt
from frameworks.mapreduce.model.job import JobSpec
from frameworks.mapreduce.tracker.cleanup.plan import WorkerKey
from frameworks.mapreduce.tracker.state.store import JournalRecord, WorkerKept


@dataclass(frozen=True, slots=True)
class LiveAttempt:
    """A launched attempt that is not known to have ended."""

    attempt: str
    agent_id: str
    worker_id: str
    launched_s: float

    @property
    def worker_key(self) -> WorkerKey:
        return self.agent_id, self.worker_id


class JobIndex:
    def __init__(self) -> None:
        self.specs: dict[str, JobSpec] = {}
        self.live: dict[str, LiveAttempt] = {}
        # Workers not known to have exited.
        self.workers: set[WorkerKey] = set()
        # Job id -> {worker that ran its attempts: hostname}.
        self._job_workers: dict[str, dict[WorkerKey, str]] = {}

    def note(self, record: JournalRecord) -> None:
        if isinstance(record, records.Submitted):
            self.specs[record.spec.job_id] = record.spec
        elif isinstance(record, records.Launched):
            self._launched(record)
        elif isinstance(
            record, (records.AttemptEnded, records.CommitChosen, records.MapOutputKept)
        ):
            self.live.pop(record.attempt, None)
        elif isinstance(record, records.WorkerGone):
            self.workers.discard((record.agent_id, record.worker_id))
        elif isinstance(record, WorkerKept):
            self.workers.add((record.agent_id, record.worker_id))

    def workers_of(self, job_id: str) -> dict[WorkerKey, str]:
        """Return the workers that may hold the job's files, mapped to their hostnames."""
        return dict(self._job_workers.get(job_id, {}))

    def on_worker(self, worker_key: WorkerKey) -> list[str]:
        """Return the ids of the live attempts on a worker."""
        return [one.attempt for one in self.live.values() if one.worker_key == worker_key]

    def agent_lost(self, agent_id: str) -> set[WorkerKey]:
        """Remove and return the workers of a lost agent."""
        gone = {worker_key for worker_key in self.workers if worker_key[0] == agent_id}
        self.workers -= gone
        return gone

    def drop(self, job_id: str) -> None:
        """Remove a finalized job from the index."""
        self.specs.pop(job_id, None)
        self._job_workers.pop(job_id, None)
        for attempt in [one for one in self.live if _job_id(one) == job_id]:
            del self.live[attempt]

    # --- Internals -------------------------------------------------------------------------------

    def _launched(self, record: records.Launched) -> None:
        name = parse_attempt(record.attempt)
        if name is None or name.job_id not in self.specs:
            return
        one = LiveAttempt(record.attempt, record.agent_id, record.worker_id, record.at_s)
        self.live[record.attempt] = one
        self.workers.add(one.worker_key)
        self._job_workers.setdefault(name.job_id, {}).setdefault(one.worker_key, record.hostname)


def _job_id(attempt: str) -> str:
    name = parse_attempt(attempt)
    return name.job_id if name else ""


def build_index(found: Iterable[JournalRecord]) -> JobIndex:
    index = JobIndex()
    for record in found:
        index.note(record)
    return index
