"""The default executor process, which talks to the agent through the public executor SDK."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from agent.core.state.records import Exit, Reason, State
from agent.default_executor import description
from agent.default_executor.fetching import TaskFetcher
from agent.default_executor.groups import GRACE_S, Groups, TimerHandle
from agent.default_executor.processes import TaskProcesses
from agent.default_executor.program import NO_SWITCH_USER, limits_of
from agent.fetcher.fetcher import Limits
from agent.os_level.signalling.ordered_stops import Order
from mesos_py.builders.tasks import task_status
from mesos_py.errors import MesosPyError
from mesos_py.executor import ExecutorClient, ExecutorEnvironment
from mesos_py.telemetry import logs
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.executor_pb2 import Event

log = logs.get("agent.default_executor")

# Fraction of the executor's shutdown grace period that its tasks get.
_SHARE_OF_GRACE: Final = 0.6


class DefaultExecutor:
    """Runs task groups until the agent shuts it down or is permanently lost."""

    def __init__(
        self, environ: Mapping[str, str], limits: Limits, work_dir: str, *, switch_user: bool = True
    ) -> None:
        """Create the executor from its environment and the agent's `work_dir`.

        Raises InvalidValue if the environment is incomplete.
        """
        self._environ = environ
        self._switch_user = switch_user
        self._environment = ExecutorEnvironment.read(environ)
        self._limits = limits
        self._work_dir = work_dir
        self._client = ExecutorClient(self._environment)
        self._groups = Groups(self)
        self._processes: TaskProcesses | None = None
        self._subscribed = Event.Subscribed()
        self._changed = asyncio.Event()

    async def run(self) -> None:
        """Serve until shutdown, then kill all tasks.

        Raises MesosPyError if the agent rejects the executor or cannot be reached.
        """
        self._processes = TaskProcesses(
            self._environment.sandbox,
            self._work_dir,
            TaskFetcher(self._environment.sandbox, self._limits),
            self._groups.started,
            self._groups.failed,
            self._ended,
        )
        async with self._client:
            reading = asyncio.create_task(self._read())
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, reading.cancel)
            try:
                await asyncio.wait({reading})
            finally:
                await self._kill_all()
            if not reading.cancelled():
                reading.result()

    async def _read(self) -> None:
        """Handle agent events until the executor should exit."""
        async for event in self._client:
            if event.type == Event.SUBSCRIBED:
                self._subscribed = event.subscribed
                types = {each.type for each in event.subscribed.framework_info.capabilities}
                killing = pb.FrameworkInfo.Capability.TASK_KILLING_STATE
                self._groups.reports_killing = killing in types
            elif event.type == Event.LAUNCH_GROUP:
                self._groups.launch(event.launch_group.task_group.tasks)
            elif event.type == Event.KILL:
                grace_s = self._client.kill_grace_s(event.kill)
                self._groups.kill(event.kill.task_id.value, grace_s)
            elif event.type == Event.LAUNCH:
                # As in Mesos, the default executor only accepts task groups.
                log.error("received a task without a group", task=event.launch.task.task_id.value)
                return

    async def _kill_all(self) -> None:
        self._groups.shut_down(min(GRACE_S, _SHARE_OF_GRACE * self._environment.shutdown_grace_s))
        while len(self._groups):
            self._changed.clear()
            await self._changed.wait()

    # ---- Host -----------------------------------------------------------------------

    def start(self, task: pb.TaskInfo) -> None:
        assert self._processes is not None
        subscribed = self._subscribed
        user = description.user_of(task, subscribed.framework_info) if self._switch_user else ""

        def environment() -> dict[str, str]:
            info = subscribed.executor_info
            return description.environment_of(task, self._environ, info, subscribed.agent_info.ip)

        self._processes.start(task, environment, user)

    def signal(self, task_id: str, number: int) -> None:
        assert self._processes is not None
        self._processes.signal(task_id, number)

    def stop(self, task_id: str, order: Order) -> None:
        assert self._processes is not None
        self._processes.stop(task_id, order)

    def report(
        self,
        task: pb.TaskInfo,
        state: State,
        message: str = "",
        *,
        reason: Reason | None = None,
        exit: Exit | None = None,
    ) -> None:
        self._changed.set()
        status = task_status(task, state, message=message, reason=reason)
        if exit is not None:
            exit.fill(status)
        try:
            self._client.send_status(status)
        except MesosPyError as error:
            log.error("failed to send status update", task=task.task_id.value, error=error)

    def after(self, seconds: float, callback: Callable[[], None]) -> TimerHandle:
        return asyncio.get_running_loop().call_later(seconds, callback)

    def _ended(self, task_id: str, exit: Exit) -> None:
        self._groups.ended(task_id, exit)


def _initial_environment() -> dict[str, str]:
    """Return the initial environment, without what libraries have added to `os.environ`."""
    pairs = Path("/proc/self/environ").read_bytes().split(b"\0")
    texts = (os.fsdecode(pair).partition("=") for pair in pairs if pair)
    return {name: value for name, _, value in texts}


def main() -> None:
    """Run the executor with the arguments built by `program.command_line`."""
    logs.setup("warning")
    try:
        limits, switch = limits_of(sys.argv[1]), NO_SWITCH_USER not in sys.argv[3:]
        asyncio.run(
            DefaultExecutor(_initial_environment(), limits, sys.argv[2], switch_user=switch).run()
        )
    except MesosPyError as error:
        sys.exit(f"default executor: {error.message}")
