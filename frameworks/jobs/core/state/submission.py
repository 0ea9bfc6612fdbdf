"""The records of a submission, which outlive its job.

A submission is the first run of a batch job. Fields that are constructor arguments are stored in
the registry, and fields with `init=False` are not.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

RUN: Final = 1


def payer_of(owner: str | None, user: str) -> str:
    """Return whose storage limit a job counts against: its owner, or else its Unix user."""
    return f"user {user!r}" if owner is None else repr(owner)


@dataclass(slots=True)
class Result:
    """How the latest attempt at an index ended. A gang has one result, at index 0."""

    # The part of the task's ID that follows the job's prefix.
    task: str
    host: str
    start_s: float
    end_s: float
    # The index's state after this attempt: "succeeded", "failed", "cancelled", or "pending" if the
    # index is to run again.
    state: str = "succeeded"
    cause: str = "exit"
    exit_code: int | None = 0
    signal: int | None = None
    # The number of earlier attempts that ran.
    restarts: int = 0
    message: str = ""
    # The peak memory in bytes, and the user and system CPU seconds. Empty if unknown.
    usage: Sequence[float] = ()
    # The peak memory of a GPU in bytes, and the measured and the busy GPU seconds.
    gpu_usage: Sequence[float] = ()
    # The agent's ID, if the task has left files there.
    agent_id: str = ""
    # The host and the GPU model of the task, or of a gang's members. Empty for `host` without GPUs.
    places: Sequence[Sequence[str]] = ()
    # The `summary` of each earlier attempt, oldest first.
    earlier: Sequence[Sequence[Any]] = ()

    @property
    def summary(self) -> Sequence[Any]:
        """What a submission's record says about the attempt."""
        return [self.task, self.places or [[self.host, ""]], self.start_s, self.end_s, self.cause]


@dataclass(slots=True)
class Ending:
    """How one task of an attached submission ended.

    A `Result` covers only the latest attempt at an index. The client that follows the submission
    must learn of every task, even after a long sleep, so that it can print all output.
    """

    # As in `Result`.
    task: str
    index: int
    agent_id: str
    host: str
    # The task's last state, without "TASK_", and why it ended unless it succeeded.
    state: str = "FINISHED"
    message: str = ""
    # Whether the task started a process.
    ran: bool = True
    # "exit" if the process exited by itself, "stopped" if the scheduler stopped the task, "lost" if
    # its agent is out of reach, "maintenance", "timeout", or "other".
    kind: str = "exit"
    # How long the index or gang waits before it runs again, or None if it does not run again.
    delay_s: float | None = None
    # For a gang, the number of its earlier launches.
    launch: int = 0
    warning: str = ""


@dataclass(eq=False, slots=True)
class Submission:
    """A numbered one-off job. Each index has its own number: index N has `number + N`."""

    number: int
    name: str
    job: str
    job_id: str
    role: str
    user: str
    submit_s: float
    # The resources of each task.
    resources: dict[str, float]
    owner: str | None = None
    # `count` is the number of indices. `members` is the number of tasks per index, which exceeds 1
    # only for a gang.
    count: int = 1
    members: int = 1
    timeout_s: float | None = None
    details: dict[str, str] | None = None
    request_id: str = ""
    # A checksum of the definition, to detect a request ID that is reused for a different job.
    checksum: int = 0
    # Whether the client chose the job's name, so that `GET /jobs` always lists the job.
    is_named: bool = False
    # The dependencies, as (submission number, index or None, outcome). Cleared once all are met.
    after: Sequence[Sequence[Any]] = ()
    # The credential for the submission's tasks: None if no credential was requested, and "" once
    # the submission has ended.
    token: str | None = field(default=None, repr=False)
    # The hosts of a gang's latest launch, by rank, and their GPU models if the gang has GPUs.
    hosts: Sequence[str] = ()
    gpu_models: Sequence[str] = ()
    # The time and reason of the latest cancellation, reported for indices that ended without a
    # task.
    cancel_s: float | None = None
    cancel_cause: str = "cancelled"
    cancel_message: str = ""
    # Set when the submission's last task has ended.
    end_s: float | None = None
    state: str = ""
    message: str = ""
    # Whether no task may start until a release, the time before which no task starts, and when the
    # submission was moved to the front of its owner's queue.
    is_held: bool = False
    start_at_s: float = 0.0
    front_s: float = 0.0
    # Who placed the hold, unless that was the owner.
    held_by: str = ""
    # Among the owner's waiting submissions of one priority, a lower value goes first.
    nice: int = 0
    # The submission waits until fewer than `name_limit` of the owner's earlier submissions with its
    # name are active. Only those from number `name_limit_from` count. Cleared once that is so.
    name_limit: int = 0
    name_limit_from: int = 0
    # As in `Run`. The outputs outlive the job and its runs.
    outputs_warning: str = ""
    # Whether the owner's next submission is to mention that results were removed early.
    is_loss_untold: bool = False
    # The files that a task has left, whether the job declares outputs, and whether some of the
    # files are not among them.
    left: str = ""
    # As `Result.task`, for the task that left the files, unless it is a member of a gang.
    left_by: str = ""
    has_outputs: bool = False
    has_undeclared: bool = False
    # The number of the submission whose outputs the tasks start with, and its index or None.
    outputs_from: Sequence[Any] = ()
    # For a gang, the `Result.task` and the agent ID of its leader's latest launch.
    leader: Sequence[str] = ()
    # The Unix time at which the submission is cancelled unless it has ended, or 0.
    cancel_at_s: float = 0.0
    # Whether a client follows the output, whether that client sends the tasks' standard input, and
    # the rows and columns of the tasks' terminal, if they have one.
    is_attached: bool = False
    has_stdin: bool = False
    tty: Sequence[int] = ()
    # How long the submission outlasts a silent client, or None for no limit.
    lease_s: float | None = None
    # For a submission that is attached or has left files, the framework of its latest task.
    framework_id: str = ""
    # The start of the command and the job's `grid`, for listings and so without credentials.
    command: str = ""
    grid: dict[str, list[str]] | None = None
    # The `commit` that the code came from, and whether it was `changed`.
    git: dict[str, Any] | None = None
    # The submission or index that this one repeats, such as "41_7". If it repeats one index of a
    # sweep, `place` has that index and the sweep's size, which the task sees as its own.
    rerun_of: str = ""
    place: Sequence[int] = ()
    # The encoded `Recipe` of an ended submission, which is a record of its own.
    recipe: bytes = field(default=b"", init=False, repr=False)
    results: dict[int, Result] = field(default_factory=dict, init=False)
    # The latest endings of an attached submission's tasks, by consecutive serial numbers.
    endings: dict[int, Ending] = field(default_factory=dict, init=False)
    # The monotonic time at which the client last renewed its lease.
    renewed_s: float = field(default=-math.inf, init=False)
    # The approximate size of the submission's record in bytes, without its results.
    size: int = field(default=0, init=False)
    # The value of the change counter of `Ledger` when this submission last changed.
    stamp: int = field(default=0, init=False)

    @property
    def payer(self) -> str:
        """The owner or Unix user whose storage limit the submission counts against."""
        return payer_of(self.owner, self.user)

    @property
    def next_ending(self) -> int:
        """The serial number that the next ending gets."""
        return next(reversed(self.endings), -1) + 1

    def order(self, priority: int, is_interactive: bool) -> tuple[float, ...]:
        """Return the sort key among the owner's waiting submissions."""
        return -priority, not is_interactive, -self.front_s, self.nice, self.number

    def restarts(self, index: int) -> int:
        """Return how many attempts at an index have run and ended."""
        result = self.results.get(index)
        return 0 if result is None else result.restarts + 1
