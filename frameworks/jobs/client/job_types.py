"""Jobs as the client returns them. See docs/reference/jobs-api.md for the fields."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

from frameworks.jobs.client.decoding import build


@dataclass
class Change:
    """A change to a job. Pass the change to `JobClient.wait_for` to wait for its outcome.

    `action` names the client method that made the change, such as "scale".
    """

    action: str
    name: str
    type: str
    version: int
    changed: bool
    run: int | None
    warnings: Sequence[str]
    created: bool = False
    diff: Sequence[Mapping[str, Any]] = ()
    restarts: int = 0
    unplaced: int = 0
    unplaced_reason: str | None = None
    reloads: int = 0


@dataclass
class Task:
    """A live or ended task of a job."""

    task_id: str
    framework_id: str
    agent_id: str
    host: str
    index: int
    run: int | None
    version: int
    state: str
    start_time: float | None
    message: str
    ready: bool = False
    canary: bool = False
    ports: Mapping[str, int] = field(default_factory=dict)
    end_time: float | None = None
    exit_code: int | None = None
    peak_memory: int | None = None
    cpu_time: float | None = None
    system_cpu_time: float | None = None
    gpu_utilization: float | None = None
    peak_gpu_memory: int | None = None
    run_state: str | None = None


@dataclass
class Run:
    """One run of a batch job."""

    run: int
    version: int
    state: str
    cause: str
    scheduled_time: float | None
    start_time: float | None
    end_time: float | None
    instances: int
    succeeded: int
    failed: int
    failed_indices: str
    message: str
    # The value of a `RunState`, or None for a missed or skipped time.
    run_state: str | None = None


@dataclass
class Update:
    """The latest update of a service or system job."""

    version: int
    state: str
    message: str
    updated: int
    failures: int
    start_time: float
    end_time: float | None


@dataclass
class Job:
    """A job's summary or full status.

    Only `JobClient.status` fills in all the fields from `tasks` on.
    """

    name: str
    type: Literal["service", "batch", "system"]
    state: str
    owner: str | None
    role: str
    user: str
    labels: Mapping[str, str]
    version: int
    stable_version: int | None
    instances: int
    running: int
    ready: int
    waiting: int
    update: Update | None
    last_run: Run | None
    schedule: str | None
    next_run_time: float | None
    submission: int | None = None
    warning: str = ""
    tasks: Sequence[Task] = ()
    task_count: int | None = None
    ended: Sequence[Task] = ()
    runs: Sequence[Run] = ()
    wait_reasons: Sequence[str] = ()
    addresses: Mapping[str, str] = field(default_factory=dict)
    run_state: str | None = None
    run_counts: Mapping[str, int] = field(default_factory=dict)


@dataclass
class Endpoint:
    """One port of a ready instance."""

    job: str
    index: int
    task_id: str
    version: int
    host: str
    port: int
    name: str
    protocol: str
    labels: Mapping[str, str]


@dataclass
class Outcome:
    """The result of a `Change`. `job` is None if the job has been deleted."""

    succeeded: bool
    message: str
    job: Job | None


def job_of(row: dict[str, Any]) -> Job:
    """Decode the summary or status of a job."""
    nested = {
        "update": row["update"] and build(Update, row["update"]),
        "last_run": row["last_run"] and build(Run, row["last_run"]),
        "tasks": [build(Task, each) for each in row.get("tasks", ())],
        "ended": [build(Task, each) for each in row.get("ended", ())],
        "runs": [build(Run, each) for each in row.get("runs", ())],
        "wait_reasons": [each["reason"] for each in row.get("waits", ())],
    }
    return build(Job, row | nested)
