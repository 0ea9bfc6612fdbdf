"""Read-only, JSON-serializable status of jobs, tasks and agents."""

from __future__ import annotations

from typing import Literal

import msgspec

from frameworks.mapreduce.model.ids import Kind
from frameworks.mapreduce.model.work import Counters, Failure

# waiting: no attempt has launched.
# stopping: the outcome is decided, but attempts are still running.
# finishing: the output is being committed or removed.
JobState = Literal["waiting", "running", "stopping", "finishing", "succeeded", "failed", "killed"]
TaskState = Literal["waiting", "running", "committing", "done", "failed"]
AttemptState = Literal[
    "launched", "running", "committing", "done", "failed", "lost", "preempted", "killed"
]


class PhaseView(msgspec.Struct, frozen=True, kw_only=True):
    """The status of a job's maps or reduces.

    The three locality counts omit inputs without a known location.

    Attributes:
        progress: Overall progress, from 0 to 1.
        twins: Number of speculative attempts launched.
        on_host: Number of data-local attempts.
        on_rack: Number of rack-local attempts.
        elsewhere: Number of off-rack attempts.
        lost_outputs: Number of map outputs that were lost.
        eta_s: Estimated seconds remaining, or None if unknown.
    """

    total: int
    waiting: int = 0
    running: int = 0
    committing: int = 0
    done: int = 0
    failed: int = 0
    progress: float = 0.0
    attempts_failed: int = 0
    attempts_lost: int = 0
    attempts_killed: int = 0
    twins: int = 0
    on_host: int = 0
    on_rack: int = 0
    elsewhere: int = 0
    lost_outputs: int = 0
    eta_s: float | None = None


class Trouble(msgspec.Struct, frozen=True, kw_only=True):
    """A failing operation on a job's output that is being retried.

    Attributes:
        what: The operation.
        why: The latest error message.
        tries: Number of tries so far.
        since_s: Unix time of the first failure.
        next_s: Unix time of the next try.
        until_s: Unix time after which retries stop.
    """

    what: str
    why: str
    tries: int
    since_s: float = 0.0
    next_s: float = 0.0
    until_s: float = 0.0


class JobView(msgspec.Struct, frozen=True, kw_only=True):
    """The status of a job. Times are Unix timestamps, or 0.0 for future events.

    Attributes:
        why: One-line reason why the job failed or was killed.
        failure: The failure that ended the job.
        failed_attempt: Id of the attempt with that failure.
        failed_host: Host on which that attempt ran.
        waiting_for: Why pending tasks are not launching, or "". "room" means busy resources.
        trouble: The oldest output error being retried, if any.
        excluded: Hostnames of the agents currently excluded for this job.
        counters: Counter totals over finished and running tasks.
    """

    job_id: str
    name: str
    user: str
    priority: str
    output: str
    state: JobState
    submitted_s: float
    started_s: float
    ended_s: float
    maps: PhaseView
    reduces: PhaseView
    why: str = ""
    failure: Failure | None = None
    failed_attempt: str = ""
    failed_host: str = ""
    waiting_for: str = ""
    trouble: Trouble | None = None
    excluded: tuple[str, ...] = ()
    counters: Counters = {}


class AttemptView(msgspec.Struct, frozen=True, kw_only=True):
    """The status of a task attempt.

    Attributes:
        locality: "host", "rack", "any", or "" if the input has no known location.
        twin: Whether the attempt is speculative.
        why: Why the attempt failed or was killed.
    """

    attempt: str
    agent_id: str
    hostname: str
    worker_id: str
    locality: str
    state: AttemptState
    twin: bool
    launched_s: float
    started_s: float = 0.0
    ended_s: float = 0.0
    progress: float = 0.0
    phase: str = ""
    status: str = ""
    why: str = ""
    failure: Failure | None = None


class TaskView(msgspec.Struct, frozen=True, kw_only=True):
    """The status of a task.

    Attributes:
        where: A description of its input split.
        failures: Number of failures that count towards the attempt limit.
    """

    task_id: str
    kind: Kind
    number: int
    state: TaskState
    where: str
    failures: int
    attempts: tuple[AttemptView, ...]


class AgentView(msgspec.Struct, frozen=True, kw_only=True):
    """The status of an agent that has a worker or recent failures."""

    agent_id: str
    hostname: str
    rack: str
    worker_id: str
    running: int
    idle_since_s: float
    failures: int
    excluded_until_s: float
