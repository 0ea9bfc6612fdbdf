"""Submissions as the client returns them. See docs/reference/submissions-api.md."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

from frameworks.jobs.protocol import field_of

type State = Literal["pending", "running", "stopping", "succeeded", "failed", "cancelled"]


@dataclass(frozen=True, slots=True)
class Dependency:
    """A requirement that a submission, or one of its indices, ends with `outcome`."""

    number: int
    outcome: Literal["success", "failure", "any"] = "success"
    index: int | None = None


class Receipt(NamedTuple):
    """The number of a new submission, and the name of its job."""

    number: int
    job: str
    warnings: Sequence[str]

    def warnings_except(self, field: str) -> list[str]:
        """Return the warnings that the master has not attributed to the job's `field`."""
        return [each for each in self.warnings if field_of(each) != field]


class Usage(NamedTuple):
    """What a running index has used so far.

    Attributes:
        peak_memory: The highest resident memory in bytes. For a gang, that of its largest member.
        cpu_time: The user and system CPU seconds of all members.
        system_cpu_time: The part of `cpu_time` that was spent in the kernel.
        gpu_utilization: The mean over all GPUs and the time so far, in percent.
        peak_gpu_memory: The most bytes in use on any one GPU.
    """

    peak_memory: int | None
    cpu_time: float
    system_cpu_time: float
    gpu_utilization: float | None = None
    peak_gpu_memory: int | None = None


@dataclass(slots=True)
class Record:
    """The state or result of one index of a submission."""

    index: int
    state: State
    cause: str | None = None
    exit_code: int | None = None
    signal: int | None = None
    hosts: Sequence[str] = ()
    task_id: str | None = None
    start_time: float | None = None
    end_time: float | None = None
    restarts: int = 0
    message: str = ""
    # Whether a stopping index was cancelled. None in other states.
    cancelling: bool | None = None
    # The time limit of a running index, if the limit has been extended.
    timeout: float | None = None
    # What an ended index used, as in `Usage`, or None if that is unknown.
    peak_memory: int | None = None
    cpu_time: float | None = None
    system_cpu_time: float | None = None
    gpu_utilization: float | None = None
    peak_gpu_memory: int | None = None
    # Why the previous attempt ended, if the index is waiting or running again.
    previous_message: str = ""
    # The value of a `RunState`, from which `state` is derived.
    run_state: str = ""
    # The index's values, if the submission has a grid.
    parameters: Mapping[str, str] | None = None

    def __setstate__(self, state: tuple[None, dict[str, Any]]) -> None:
        # Fields that a stored pickle lacks get their defaults.
        Record.__init__(self, **state[1])


@dataclass(slots=True)
class Submission:
    """A one-off batch job. Each index has its own number: index N has `number + N`."""

    number: int
    name: str
    job: str
    role: str
    user: str
    state: State
    count: int
    resources: Mapping[str, float]
    submit_time: float
    owner: str | None = None
    members: int = 1
    timeout: float | None = None
    end_time: float | None = None
    message: str = ""
    details: Mapping[str, str] = field(default_factory=dict)
    after: Sequence[Dependency] = ()
    records: list[Record] = field(default_factory=list)
    counts: Mapping[State, int] = field(default_factory=dict)
    # The Unix time before which no index starts.
    start_at: float | None = None
    nice: int = 0
    # Which outputs were lost, and why the latest notification was not sent.
    warning: str = ""
    # The operator who holds the submission, if any.
    held_by: str = ""
    # As in `Record`, and the number of indices in each such state if `counts` is set.
    run_state: str = ""
    run_counts: Mapping[str, int] = field(default_factory=dict)
    # Once the submission has ended: which files it has left, and how to fetch them.
    results: str = ""
    # The submission or index whose outputs the tasks start with, such as "41" or "41_3".
    outputs_from: str = ""
    # The first 200 characters of the command, and the values of each parameter of a grid.
    command: str = ""
    grid: Mapping[str, Sequence[str]] | None = None
    # The `commit` that the code came from, and whether the code was `changed` since.
    git: Mapping[str, Any] | None = None
    # The submission or index that this one repeats.
    rerun_of: str = ""

    def __setstate__(self, state: tuple[None, dict[str, Any]]) -> None:
        # Fields that a stored pickle lacks get their defaults.
        Submission.__init__(self, **state[1])

    @property
    def numbers(self) -> range:
        """The numbers assigned to the submission's indices, one per index."""
        return range(self.number, self.number + self.count)


class Listing(NamedTuple):
    """The result of listing submissions.

    Attributes:
        submissions: The submissions, in ascending order of number.
        revision: The value to pass as `changed_from` to wait for the next change.
        time: The master's current Unix time.
    """

    submissions: list[Submission]
    revision: str
    time: float
