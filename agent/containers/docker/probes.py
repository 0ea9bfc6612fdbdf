"""Command probes in Docker containers, run with `docker exec`."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from typing import TYPE_CHECKING, Any

from agent.checks.failure_messages import describe_exit
from agent.checks.prober import ProbeEvents, cancel_and_wait
from agent.core.state.check_state import Outcome
from agent.core.state.records import Exit
from agent.core.tasks.environment import command_variables
from agent.core.tasks.launch import argv_of
from mesos_py.v1 import types_pb2 as pb

if TYPE_CHECKING:
    from agent.containers.docker.execs import ExecResult

# Container, argv, environment; see DockerLauncher.run_in.
type RunIn = Callable[[str, list[str], Mapping[str, str]], Coroutine[Any, Any, "ExecResult | None"]]


class DockerProbes:
    """Runs command probes in Docker containers. Stopping a probe kills its command."""

    def __init__(self, run_in: RunIn, events: ProbeEvents) -> None:
        self._run_in = run_in
        self._events = events
        self._running: dict[tuple[str, str], asyncio.Task[None]] = {}

    def probe(
        self, container_id: str, kind: str, number: int, command: pb.CommandInfo, timeout_s: float
    ) -> None:
        key = (container_id, kind)
        before = self._running.get(key)
        run = self._run(before, container_id, kind, number, command)
        task = self._running[key] = asyncio.create_task(run)
        task.add_done_callback(lambda done: self._forget(key, done))

    def stop_probe(self, container_id: str, kind: str) -> None:
        task = self._running.get((container_id, kind))
        if task is not None:
            task.cancel()

    async def close(self) -> None:
        """Cancel running probes without reporting their results."""
        await cancel_and_wait(self._running.values())

    def _forget(self, key: tuple[str, str], done: asyncio.Task[None]) -> None:
        if self._running.get(key) is done:
            del self._running[key]

    async def _run(
        self,
        before: asyncio.Task[None] | None,
        container_id: str,
        kind: str,
        number: int,
        command: pb.CommandInfo,
    ) -> None:
        if before is not None:
            # Wait for the stopped probe, so that two probes of one check never overlap.
            await asyncio.wait([before])
        executable, argv = argv_of(command)
        environment = command_variables(command)
        ran = await self._run_in(container_id, [executable, *argv[1:]], environment)
        self._events.probe_ended(container_id, kind, number, _outcome(ran))
        self._events.flush_container_events()


def _outcome(ran: ExecResult | None) -> Outcome:
    if ran is None:
        return Outcome(None, None, "the container is not running")
    if ran.code is None:
        return Outcome(None, None, f"dockerd reported no exit code: {ran.output}")
    return Outcome(ran.code == 0, ran.code, describe_exit(Exit(ran.code << 8), ran.output))
