"""Stream the output of every launch of a job's tasks to the local stdout and stderr."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from frameworks.flow.cli.reporting import Reporter, title_of
from frameworks.flow.core.records import Task
from mesos_py.model.task_states import TASK_RUNNING, TERMINAL
from mesos_py.output.copies import Copies
from mesos_py.output.multiplexer import Multiplexer
from mesos_py.output.relay import Relay
from mesos_py.output.sink import Sink
from mesos_py.scheduler.outcomes import AGENT_LOST, is_handed_back, is_maintenance
from mesos_py.v1.types_pb2 import TaskStatus

# How long to wait for in-flight output after a task's agent is lost.
LOST_OUTPUT_S: Final = 3.0


@dataclass(slots=True)
class Launch:
    """One launch of a task. The queue forgets ended launches, whose output is still due."""

    agent_id: str
    ran: bool = False
    ended: bool = False


class TaskOutput:
    """Follows the logs of the launches that status updates name. `close` it afterwards."""

    def __init__(
        self, relay: Relay, reporter: Reporter, on_broken_pipe: Callable[[], None], *, prefix: bool
    ) -> None:
        self._reporter = reporter
        self._launches: dict[str, Launch] = {}
        self._logs = Multiplexer(relay, self, reporter.info)
        self._copies = Copies(self._logs, Sink(), reporter.warn, on_broken_pipe, prefix=prefix)

    @property
    def incomplete(self) -> bool:
        """Whether output is missing."""
        return self._copies.incomplete

    def agent_of(self, task_id: str) -> str:
        return self._launches[task_id].agent_id

    def is_live(self, task_id: str) -> bool:
        return not self._launches[task_id].ended

    def on_status(self, framework_id: str, task: Task, status: TaskStatus) -> Launch | None:
        """Handle an update that the queue has applied.

        Returns the launch, or None if it had already ended, as after a reconciliation.
        """
        task_id, title = status.task_id.value, title_of(task)
        launch = self._launches.setdefault(task_id, Launch(status.agent_id.value))
        if launch.ended:
            return None
        launch.ran |= status.state == TASK_RUNNING or status.HasField("exit_status")
        launch.ended = status.state in TERMINAL
        lost = status.state in AGENT_LOST and status.source == TaskStatus.SOURCE_MASTER
        is_repeated = launch.ended and task_id != task.task_id
        if is_repeated and (lost or is_maintenance(status) or not launch.ran):
            # The next launch replaces this one, so the run's output can still be complete.
            self._copies.excuse(task_id)
        # A launch that failed before its process started may have logged why.
        if launch.ran or (launch.ended and not lost and not is_handed_back(status)):
            self._copies.follow(framework_id, task_id, task.index, title, ran=launch.ran)
        if lost:
            loop = asyncio.get_running_loop()
            loop.call_later(LOST_OUTPUT_S, self._copies.give_up, task_id, title)
        return launch

    async def finish(self) -> None:
        """Wait until all output has been written or abandoned."""
        await self._copies.finish()

    def abandon(self) -> None:
        """Stop reading output."""
        if self._copies.pending:
            self._reporter.warn("the remaining output was not read")
        self._copies.cancel()

    async def close(self) -> None:
        await self._copies.close()
        await self._logs.close()
