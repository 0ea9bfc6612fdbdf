"""Backend-independent records of batch jobs and nodes."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal

# A "waiting" job needs only nodes. A "held" job is blocked for another reason.
JobState = Literal["waiting", "held", "running", "ended"]
# An "up" node accepts jobs, a "draining" node only finishes them, and a "down" node is offline.
NodeState = Literal["up", "draining", "down"]


@dataclass(frozen=True, slots=True)
class Job:
    """A batch job or job array.

    Attributes:
        nodes: The number of distinct nodes, each with `cpus` and `mem_mb`.
        walltime_s: The run time limit, or None if unlimited.
        count: The number of identical jobs in an array.
        note: The administrator comment.
        packable: Whether the job's `nodes` are only slots, several of which may share a node.
    """

    job_id: str
    name: str
    user: str
    state: JobState
    nodes: int = 1
    cpus: int = 1
    mem_mb: int = 0
    walltime_s: float | None = None
    count: int = 1
    # The server's reason for the job's state.
    why: str = ""
    note: str = ""
    packable: bool = False


@dataclass(frozen=True, slots=True)
class Node:
    """A node as reported by the server. It is `busy` while a job is running or completing."""

    name: str
    state: NodeState
    cpus: int
    mem_mb: int
    free_cpus: int
    free_mem_mb: int
    busy: bool
    why: str = ""


@dataclass(frozen=True, slots=True)
class Size:
    """A quantity of whole CPUs and megabytes of memory."""

    cpus: int
    mem_mb: int

    def contains(self, other: Size) -> bool:
        return self.cpus >= other.cpus and self.mem_mb >= other.mem_mb

    def __add__(self, other: Size) -> Size:
        return Size(self.cpus + other.cpus, self.mem_mb + other.mem_mb)

    def __sub__(self, other: Size) -> Size:
        return Size(self.cpus - other.cpus, self.mem_mb - other.mem_mb)

    def __mul__(self, count: int) -> Size:
        return Size(self.cpus * count, self.mem_mb * count)

    def above(self, other: Size) -> Size:
        """Return the excess over `other` in each resource, or 0 where there is none."""
        return Size(max(0, self.cpus - other.cpus), max(0, self.mem_mb - other.mem_mb))


NOTHING: Final = Size(0, 0)


def size_of(job: Job) -> Size:
    """Return the resources that a job needs on each of its nodes."""
    return Size(job.cpus, job.mem_mb)
