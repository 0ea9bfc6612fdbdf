"""Read-only scheduler snapshots for the status page, its JSON API and StatusTracker."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

JobStatus = Literal["RUNNING", "SUCCEEDED", "FAILED"]
StageStatus = Literal["WAITING", "ACTIVE", "COMPLETE", "FAILED"]


@dataclass(frozen=True, slots=True)
class StageView:
    """The progress of a stage.

    `done`, `running` and `failed` count tasks; failures include retried attempts. `attempt` starts
    at 0. Times use the core's clock and are None until reached. `lineage` has one line per node,
    last first.
    """

    id: int
    attempt: int
    name: str
    place: str
    rdd_id: int
    jobs: tuple[int, ...]
    status: StageStatus
    total: int
    done: int
    running: int
    failed: int
    began_s: float | None
    ended_s: float | None
    shuffle_id: int | None
    reads: tuple[int, ...]
    read_bytes: int = 0
    written_bytes: int = 0
    spilled_bytes: int = 0
    lineage: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class JobView:
    """The status of a job. `error` is a one-line summary of its failure."""

    number: int
    action: str
    place: str
    group: str
    description: str
    status: JobStatus
    stages: tuple[int, ...]
    began_s: float
    ended_s: float | None
    error: str = ""


@dataclass(frozen=True, slots=True)
class ExecutorView:
    id: str
    host: str
    slots: int
    running: int
    memory_bytes: int
    disk_bytes: int
    excluded: bool
    leaving: bool


@dataclass(frozen=True, slots=True)
class CacheView:
    """The cache usage of one persisted RDD."""

    rdd_id: int
    partitions: int
    memory_bytes: int
    disk_bytes: int


@dataclass(frozen=True, slots=True)
class TaskView:
    """A running task. `elements` is its last reported number of records read."""

    task_id: int
    stage: int
    partition: int
    attempt: int
    executor: str
    host: str
    ran_s: float
    elements: int
    cancelled: bool


@dataclass(frozen=True, slots=True)
class View:
    """A scheduler snapshot.

    Running jobs and stages come first, then finished ones, oldest first. `waiting` counts the tasks
    without a slot.
    """

    now_s: float
    jobs: tuple[JobView, ...]
    stages: tuple[StageView, ...]
    executors: tuple[ExecutorView, ...]
    kept: tuple[CacheView, ...]
    waiting: int
    tasks: tuple[TaskView, ...] = ()
