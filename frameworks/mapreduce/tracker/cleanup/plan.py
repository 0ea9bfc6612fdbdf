"""I/O-free planning of job file cleanup on agents.

A running worker gets PurgeJob until it replies. If the worker is gone, a small task (`sweep`) runs
on the agent's next offer. Files that remain at the deadline are reported and left to the agent's
sandbox garbage collection.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final, TypeAlias

TELL_EVERY_S: Final = 2.0
TASK_PREFIX: Final = "clean_"


# (agent id, worker id)
Spot: TypeAlias = tuple[str, str]


@dataclass(slots=True)
class _Left:
    """One worker's pending cleanup.

    `sent_s` starts at the job's end, when the core sends the first request.
    """

    hostname: str
    told_s: float
    task_id: str = ""
    why: str = ""


@dataclass(slots=True)
class _Job:
    deadline_s: float
    spots: dict[Spot, _Left]
    cleaned: int = 0
    left: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Tell:
    """An instruction to send PurgeJob to a worker."""

    agent_id: str
    worker_id: str
    job_id: str


@dataclass(frozen=True, slots=True)
class Command:
    """A small task that deletes a job's files from the sandbox of an exited worker."""

    task_id: str
    worker_id: str
    job_id: str


@dataclass(frozen=True, slots=True)
class Done:
    """The result of a job's cleanup. `left` maps each host with remaining files to a reason."""

    job_id: str
    cleaned: int
    left: Mapping[str, str]


class Cleaning:
    """The cleanup state of all finished jobs.

    `is_running` reports whether a worker is alive. `serial` makes task ids unique across trackers.
    """

    def __init__(self, is_there: Callable[[Spot], bool], serial: str, limit_s: float) -> None:
        self._is_there = is_there
        self._serial = serial
        self._limit_s = limit_s
        self._jobs: dict[str, _Job] = {}
        self._tasks: dict[str, tuple[str, Spot]] = {}
        self._numbers = 0

    def begin(self, job_id: str, spots: Mapping[Spot, str], now_s: float) -> None:
        """Start cleaning a job from the given workers (mapped to hostnames). Idempotent."""
        if job_id not in self._jobs:
            lefts = {spot: _Left(hostname, now_s) for spot, hostname in spots.items()}
            self._jobs[job_id] = _Job(now_s + self._limit_s, lefts)

    @property
    def busy(self) -> bool:
        return bool(self._jobs)

    # --- Events ----------------------------------------------------------------------------------

    def forgotten(self, spot: Spot, job_id: str) -> None:
        """Record that a worker has deleted a job's files."""
        self._settled(job_id, spot)

    def agent_lost(self, agent_id: str) -> None:
        """Record an agent's loss, but keep waiting until the deadline in case it returns."""
        for job in self._jobs.values():
            for spot, left in job.spots.items():
                if spot[0] == agent_id:
                    left.why, left.task_id = "the agent was lost", ""

    def task_ended(self, task_id: str, failed: str) -> None:
        """Record the result of a cleanup task. `failed` is its error, or "" on success."""
        if task_id not in self._tasks:
            return
        job_id, spot = self._tasks.pop(task_id)
        job = self._jobs.get(job_id)
        if job is None or spot not in job.spots:
            return
        job.spots[spot].task_id = ""
        if failed:
            # Retry until the deadline.
            job.spots[spot].why = failed
        else:
            self._settled(job_id, spot)

    # --- Pending work ----------------------------------------------------------------------------

    def due(self, now_s: float) -> list[Tell | Done]:
        orders: list[Tell | Done] = []
        for job_id, job in list(self._jobs.items()):
            for spot, left in list(job.spots.items()):
                if now_s >= job.deadline_s:
                    self._settled(job_id, spot, left.why or self._missed(spot))
                elif self._is_there(spot) and now_s >= left.told_s + TELL_EVERY_S:
                    left.told_s = now_s
                    orders.append(Tell(*spot, job_id))
            if not job.spots:
                orders.append(Done(job_id, job.cleaned, job.left))
                del self._jobs[job_id]
        return orders

    def next_s(self) -> float | None:
        """Return when `due` must next be called, or None if nothing is pending."""
        times = [
            min(job.deadline_s, left.told_s + TELL_EVERY_S)
            if self._is_there(spot)
            else job.deadline_s
            for job in self._jobs.values()
            for spot, left in job.spots.items()
        ]
        return min(times, default=None)

    def wants_room(self) -> set[str]:
        """Return the ids of agents that need a cleanup task."""
        return {
            spot[0]
            for job in self._jobs.values()
            for spot, left in job.spots.items()
            if self._needs_command(spot, left)
        }

    def commands(self, agent_id: str, at_most: int) -> list[Command]:
        """Create up to `at_most` cleanup tasks to launch on an agent."""
        found: list[Command] = []
        for job_id, job in self._jobs.items():
            for spot, left in job.spots.items():
                if spot[0] != agent_id or not self._needs_command(spot, left):
                    continue
                if len(found) < at_most:
                    self._numbers += 1
                    left.task_id = f"{TASK_PREFIX}{job_id}_{self._serial}_{self._numbers}"
                    self._tasks[left.task_id] = (job_id, spot)
                    found.append(Command(left.task_id, spot[1], job_id))
        return found

    # --- Internals -------------------------------------------------------------------------------

    def _missed(self, spot: Spot) -> str:
        return (
            "timed out waiting for the worker"
            if self._is_there(spot)
            else "timed out waiting for an offer"
        )

    def _needs_command(self, spot: Spot, left: _Left) -> bool:
        return not left.task_id and not self._is_there(spot)

    def _settled(self, job_id: str, spot: Spot, left: str = "") -> None:
        job = self._jobs.get(job_id)
        if job is None or spot not in job.spots:
            return
        found = job.spots.pop(spot)
        if left:
            job.left[found.hostname] = left
        else:
            job.cleaned += 1
