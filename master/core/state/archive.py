"""The interface through which the master passes ended tasks to the durable task history."""

from __future__ import annotations

from typing import Protocol

from master.core.state.records import Agent, Executor, Framework, Task
from mesos_py.v1.history_pb2 import OutsideUse


class Archive(Protocol):
    """The task history's receiver of ended tasks and executors. Methods never block or raise.

    A task or executor can be added twice: when its agent is lost, and when it ends after that agent
    has returned.
    """

    def add_task(self, framework: Framework, task: Task, now_s: float) -> None: ...

    def add_executor(self, framework: Framework, executor: Executor, now_s: float) -> None: ...

    def add_outside_use(self, use: OutsideUse) -> None: ...

    def agent_registered(self, agent: Agent) -> None: ...
