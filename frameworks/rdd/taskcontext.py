"""`TaskContext`, through which user functions inspect the running task."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import ClassVar


@dataclass(frozen=True)
class TaskContext:
    """Information about the running task. Obtain it with `TaskContext.get`."""

    stage_id: int
    split: int
    attempt: int
    task_id: int
    properties: Mapping[str, str] = field(default_factory=dict)
    slots: int = 1

    _current: ClassVar[TaskContext | None] = None

    @classmethod
    def get(cls) -> TaskContext | None:
        """Return the context of the running task, or None in the driver."""
        return cls._current

    @staticmethod
    def enter(context: TaskContext) -> None:
        TaskContext._current = context

    @staticmethod
    def leave() -> None:
        TaskContext._current = None

    def stageId(self) -> int:
        """Return the id of this task's stage."""
        return self.stage_id

    def partitionId(self) -> int:
        """Return the index of the partition that this task computes."""
        return self.split

    def attemptNumber(self) -> int:
        """Return the number of earlier attempts at this partition."""
        return self.attempt

    def taskAttemptId(self) -> int:
        """Return an id that is unique among all task attempts of the SparkContext."""
        return self.task_id

    def getLocalProperty(self, key: str) -> str | None:
        """Return the value that `setLocalProperty` had set when the job started, or None."""
        return self.properties.get(key)

    def cpus(self) -> int:
        """Return the number of CPUs allocated to this task."""
        return self.slots

    def resources(self) -> dict[str, object]:
        """Return the task's custom resources, such as GPUs. Always empty."""
        return {}
