"""Observer interface for the operator event stream."""

from __future__ import annotations

from typing import Protocol

from master.core.state.records import Agent, Framework, Task
from mesos_py.v1 import types_pb2 as pb


class Observer(Protocol):
    """Callbacks for cluster changes, which must not block, raise or modify state.

    They run in the middle of a core step, so records should be read after the step ends.
    """

    def task_added(self, task: Task) -> None:
        """Handle a task that was launched or was reported by a registering agent."""
        ...

    def task_updated(self, task: Task, status: pb.TaskStatus) -> None:
        """Handle a status whose state differs from the task's previous status."""
        ...

    def agent_changed(self, agent: Agent) -> None:
        """Handle an agent that registered or may have changed."""
        ...

    def agent_removed(self, agent_id: str) -> None:
        """Handle an agent that became unreachable or was removed."""
        ...

    def framework_changed(self, framework: Framework) -> None:
        """Handle a framework that was added or may have changed."""
        ...

    def framework_removed(self, framework: Framework) -> None: ...
