"""Bounded history and counters for the operator API. They do not affect core decisions.

They are not checkpointed, so only active and unacknowledged tasks survive a restart.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from agent.core.state.fair_order import FairOrder
from agent.core.state.records import Executor, State, Task
from mesos_py.v1 import types_pb2 as pb

# Statuses kept per task.
MAX_STATUSES: Final = 10
# Completed tasks kept per executor, as in Mesos.
MAX_TASKS: Final = 200


@dataclass(slots=True)
class Counters:
    """Event counters since the agent started."""

    # Number of tasks per terminal state.
    ended: Counter[State] = field(default_factory=Counter)
    updates: int = 0
    updates_refused: int = 0
    # Messages between frameworks and executors.
    messages: int = 0
    messages_dropped: int = 0
    executors_ended: int = 0
    launches_failed: int = 0


def record_status(task: Task, status: pb.TaskStatus) -> None:
    """Append a status to the task's history, replacing the last one if the state is the same."""
    if status.data or status.HasField("venv_versions"):
        # These fields may be large, and only the framework needs them.
        stripped = pb.TaskStatus()
        stripped.CopyFrom(status)
        stripped.ClearField("data")
        stripped.ClearField("venv_versions")
        status = stripped
    statuses = task.statuses
    if statuses and statuses[-1].state == status.state:
        statuses[-1] = status
        return
    statuses.append(status)
    if len(statuses) > MAX_STATUSES:
        del statuses[0]


def record_completion(task: Task) -> None:
    """Add a task, without its data payloads, to its executor's completed tasks."""
    info = task.info
    if info.data or (info.HasField("executor") and info.executor.data):
        stripped = pb.TaskInfo()
        stripped.CopyFrom(info)
        stripped.ClearField("data")
        if stripped.HasField("executor"):
            stripped.executor.ClearField("data")
        task.info = stripped
    completed = task.executor.completed
    completed.append(task)
    if len(completed) > MAX_TASKS:
        del completed[0]


class CompletedExecutors:
    """The most recently exited executors and their tasks."""

    def __init__(self, limit: int) -> None:
        """Keep at most `limit` tasks and executors. An executor is evicted with all its tasks."""
        self._limit = limit
        # Container id -> executor and its task count when it was added.
        self._executors: dict[str, tuple[Executor, int]] = {}
        self._order: FairOrder[str] = FairOrder()
        self._tasks = 0

    def __iter__(self) -> Iterator[Executor]:
        """Iterate from oldest to newest."""
        return (executor for executor, _ in self._executors.values())

    def __len__(self) -> int:
        return len(self._executors)

    def get(self, container_id: str) -> Executor | None:
        found = self._executors.get(container_id)
        return None if found is None else found[0]

    def add(self, executor: Executor) -> None:
        """Add an executor, or update its entry.

        Beyond the size limit, the user with the most tasks loses their oldest executor.
        """
        _, counted = self._executors.pop(executor.container_id, (executor, 0))
        tasks = len(executor.completed)
        self._executors[executor.container_id] = (executor, tasks)
        self._order.add(executor.container_id, executor.user, max(tasks, 1))
        self._tasks += tasks - counted
        while self._tasks > self._limit or len(self._executors) > self._limit:
            _, counted = self._executors.pop(self._order.pop())
            self._tasks -= counted
