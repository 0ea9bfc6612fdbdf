"""The jobs of the queue and their tasks."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final, NamedTuple

from frameworks.flow.core.jobs import JobSpec

# The prefix of a task's `note` if the task ended because its job was killed.
KILLED: Final = "killed"


@dataclass(eq=False, slots=True)
class Job:
    """An accepted job.

    Attributes:
        unfinished: The number of tasks without an exit code.
        claim_bytes: An upper bound on the size of one task in a commit.
    """

    id: str
    spec: JobSpec
    template: bytes
    submitted_s: float
    claim_bytes: int
    unfinished: int
    killed: bool = False
    tasks: list[Task] = field(default_factory=list)

    @property
    def exit_code(self) -> int | None:
        """The first non-zero exit code of a task, or 0. None until all tasks have ended."""
        if self.unfinished:
            return None
        return next((task.code for task in self.tasks if task.code), 0)


@dataclass(eq=False, slots=True)
class Task:
    """One instance of a job, across its launches.

    Attributes:
        row: Its row in the task table, until it ends.
        launches: The number of earlier launches, which makes each Mesos task ID unique.
        attempt: The number of earlier launches that count against `retries`.
        ran: Whether the current launch is known to have started a process.
        evicted: Whether the scheduler is killing the current launch to preempt or migrate it.
        code: The final exit code.
        note: The last notable event, such as a failure or a preemption.
        arc_cost: With `slot_cost` and `wait_cost`, the costs behind its latest placement.
    """

    job: Job
    index: int
    row: int = -1
    launches: int = 0
    attempt: int = 0
    ran: bool = False
    evicted: bool = False
    code: int | None = None
    hostname: str = ""
    note: str = ""
    arc_cost: int = 0
    slot_cost: int = 0
    wait_cost: int = 0

    @property
    def name(self) -> str:
        """The name by which users refer to the task."""
        return f"{self.job.id}.{self.index}"

    @property
    def task_id(self) -> str:
        """The Mesos task ID of the current or next launch."""
        return f"{self.name}-r{self.launches}" if self.launches else f"{self.job.id}.{self.index}"


class SavedTask(NamedTuple):
    """What survives a restart of the scheduler. `agent_id` is empty unless the task is launched."""

    agent_id: str
    waited_s: float
    since_s: float
    not_before_s: float
    launches: int
    attempt: int
    ran: bool
    evicted: bool
    code: int | None
    hostname: str
    note: str
    arc_cost: int
    slot_cost: int
    wait_cost: int


# The fields that `SavedTask` copies from `Task`.
SAVED_FIELDS = SavedTask._fields[4:]
