"""The interface through which the core feeds the durable task history."""

from __future__ import annotations

from typing import Protocol

from master.core.state.records import Agent, Executor, Framework, Task


class Archive(Protocol):
    """A sink for ended allocations. Its methods neither block nor raise.

    A task or executor is added again if it returns with its agent and then ends.
    """

    def add_task(self, framework: Framework, task: Task, now_s: float) -> None: ...

    def add_executor(self, framework: Framework, executor: Executor, now_s: float) -> None: ...

    def agent_registered(self, agent: Agent) -> None: ...
