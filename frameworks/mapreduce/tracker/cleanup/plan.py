"""I/O-free planning of job file cleanup on agents.

A running worker gets PurgeJob until it replies. If the worker is gone, a small task (`sweep`) runs
on the agent's next offer. Files that remain at the deadline are reported and left to the agent's
sandbox garbage collection.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

RESEND_S: Final = 2.0
TASK_PREFIX: Final = "clean_"


# (agent id, worker id)
type WorkerKey = tuple[str, str]


@dataclass(slots=True)
class _Pending:
    """One worker's pending cleanup.

    `sent_s` starts at the job's end, when the core sends the first request.
    """

    hostname: str
    sent_s: float
    task_id: str = ""
    why: str = ""


@dataclass(slots=True)
class _Job:
    deadline_s: float
    workers: dict[WorkerKey, _Pending]
    cleaned: int = 0
    left: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class SendPurge:
    """An instruction to send PurgeJob to a worker."""

    agent_id: str
    worker_id: str
    job_id: str


@dataclass(frozen=True, slots=True)
class CleanupTask:
    """A small task that deletes a job's files from the sandbox of an exited worker."""

    task_id: str
    worker_id: str
    job_id: str


@dataclass(frozen=True, slots=True)
class CleanupResult:
    """The result of a job's cleanup. `left` maps each host with remaining files to a reason."""

    job_id: str
    cleaned: int
    left: Mapping[str, str]


class CleanupPlan:
    """The cleanup state of all finished jobs.

    `is_running` reports whether a worker is alive. `serial` makes task ids unique across trackers.
    """

    def __init__(
        self, is_running: Callable[[WorkerKey], bool], serial: str, limit_s: float
    ) -> None:
        self._is_running = is_running
        self._serial = serial
        self._limit_s = limit_s
        self._jobs: dict[str, _Job] = {}
        self._tasks: dict[str, tuple[str, WorkerKey]] = {}
        self._numbers = 0

    def begin(self, job_id: str, workers: Mapping[WorkerKey, str], now_s: float) -> None:
        """Start cleaning a job from the given workers (mapped to hostnames). Idempotent."""
        if job_id not in self._jobs:
            pending = {
                worker_key: _Pending(hostname, now_s) for worker_key, hostname in workers.items()
            }
            self._jobs[job_id] = _Job(now_s + self._limit_s, pending)

    @property
    def busy(self) -> bool:
        return bool(self._jobs)

    # --- Events ----------------------------------------------------------------------------------

    def purged(self, worker_key: WorkerKey, job_id: str) -> None:
        """Record that a worker has deleted a job's files."""
        self._settled(job_id, worker_key)

    def agent_lost(self, agent_id: str) -> None:
        """Record an agent's loss, but keep waiting until the deadline in case it returns."""
        for job in self._jobs.values():
            for worker_key, left in job.workers.items():
                if worker_key[0] == agent_id:
                    left.why, left.task_id = "the agent was lost", ""

    def task_ended(self, task_id: str, failed: str) -> None:
        """Record the result of a cleanup task. `failed` is its error, or "" on success."""
        if task_id not in self._tasks:
            return
        job_id, worker_key = self._tasks.pop(task_id)
        job = self._jobs.get(job_id)
        if job is None or worker_key not in job.workers:
            return
        job.workers[worker_key].task_id = ""
        if failed:
            # Retry until the deadline.
            job.workers[worker_key].why = failed
        else:
            self._settled(job_id, worker_key)

    # --- Pending work ----------------------------------------------------------------------------

    def due(self, now_s: float) -> list[SendPurge | CleanupResult]:
        effects: list[SendPurge | CleanupResult] = []
        for job_id, job in list(self._jobs.items()):
            for worker_key, left in list(job.workers.items()):
                if now_s >= job.deadline_s:
                    self._settled(job_id, worker_key, left.why or self._timeout_reason(worker_key))
                elif self._is_running(worker_key) and now_s >= left.sent_s + RESEND_S:
                    left.sent_s = now_s
                    effects.append(SendPurge(*worker_key, job_id))
            if not job.workers:
                effects.append(CleanupResult(job_id, job.cleaned, job.left))
                del self._jobs[job_id]
        return effects

    def next_s(self) -> float | None:
        """Return when `due` must next be called, or None if nothing is pending."""
        times = [
            min(job.deadline_s, left.sent_s + RESEND_S)
            if self._is_running(worker_key)
            else job.deadline_s
            for job in self._jobs.values()
            for worker_key, left in job.workers.items()
        ]
        return min(times, default=None)

    def agents_needing_tasks(self) -> set[str]:
        """Return the ids of agents that need a cleanup task."""
        return {
            worker_key[0]
            for job in self._jobs.values()
            for worker_key, left in job.workers.items()
            if self._needs_command(worker_key, left)
        }

    def commands(self, agent_id: str, at_most: int) -> list[CleanupTask]:
        """Create up to `at_most` cleanup tasks to launch on an agent."""
        found: list[CleanupTask] = []
        for job_id, job in self._jobs.items():
            for worker_key, left in job.workers.items():
                if worker_key[0] != agent_id or not self._needs_command(worker_key, left):
                    continue
                if len(found) < at_most:
                    self._numbers += 1
                    left.task_id = f"{TASK_PREFIX}{job_id}_{self._serial}_{self._numbers}"
                    self._tasks[left.task_id] = (job_id, worker_key)
                    found.append(CleanupTask(left.task_id, worker_key[1], job_id))
        return found

    # --- Internals -------------------------------------------------------------------------------

    def _timeout_reason(self, worker_key: WorkerKey) -> str:
        return (
            "timed out waiting for the worker"
            if self._is_running(worker_key)
            else "timed out waiting for an offer"
        )

    def _needs_command(self, worker_key: WorkerKey, left: _Pending) -> bool:
        return not left.task_id and not self._is_running(worker_key)

    def _settled(self, job_id: str, worker_key: WorkerKey, left: str = "") -> None:
        job = self._jobs.get(job_id)
        if job is None or worker_key not in job.workers:
            return
        found = job.workers.pop(worker_key)
        if left:
            job.left[found.hostname] = left
        else:
            job.cleaned += 1
