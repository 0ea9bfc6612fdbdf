"""The unit of work of a shared-state scheduler."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from mesos_py.cell.transaction import ConflictCheck
from mesos_py.v1.types_pb2 import TaskInfo


@dataclass(eq=False)
class Job:
    """Tasks to be placed together. The options are those of `Transaction`.

    Attributes:
        name: The job's name.
        tasks: The tasks that have not been launched yet. They need no agent ID.
        attempts: The number of commits made for the job.
    """

    name: str
    tasks: Sequence[TaskInfo]
    gang: bool = False
    check: ConflictCheck = "resources"
    precedence: int = 0
    preempt: bool = False
    role: str = ""
    attempts: int = 0
