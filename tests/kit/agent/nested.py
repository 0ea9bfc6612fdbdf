"""Nested containers with a fake launcher. The test plays the warden.

scene = NestedScene()
await scene.launch("a")
scene.ended("a", 3 << 8)
"""

from __future__ import annotations

import asyncio
import io
import itertools
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from agent.containers.nested.manager import START_LIMIT_S, NestedContainers
from agent.containers.nested.nested_processes import NestedProcesses
from agent.containers.nested.session import Session
from agent.containers.supervisor.client import Supervisors
from agent.core.state.effects import Signal
from agent.core.state.records import Exit
from agent.core.tasks.nested import NestedPolicy, NestedSpec
from agent.isolation.runner import IsolatorRunner
from agent.os_level.users import Users
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import AgentWorld, command

WANTED = NestedSpec("/bin/sh", ["sh", "-c", "sleep 9"], {"OWN": "1"}, "")


class Host:
    """A fake launcher that starts every nested container by default."""

    def __init__(self) -> None:
        self.users = Users()
        self.images = None
        self.supervisors = Supervisors("/agent", lambda _: None)
        self.isolator_runner = IsolatorRunner([])
        self.nested_processes = NestedProcesses(self._take)
        # The messages for the warden.
        self.sent: list[list[Any]] = []
        # The signals requested for task and executor containers.
        self.killed: list[tuple[str, Signal]] = []
        # An error with which starts fail, and whether starts get no response at all.
        self.refusal: str | None = None
        self.silent = False
        self.asked = asyncio.Event()
        self.signalled = asyncio.Event()
        # The stdin, stdout and stderr of each session's process, by mark.
        self.opened: dict[str, list[io.FileIO]] = {}
        self._pids = itertools.count(1000)

    def _take(self, message: list[Any]) -> None:
        self.sent.append(message)
        if message[0] == "signal":
            self.signalled.set()
        if message[0] == "within":
            self.asked.set()
            if not self.silent:
                self._open(message[1]["id"], message[2][1] or ())
                self.answer(message[1]["id"])

    def _open(self, mark: str, stdio: Sequence[str]) -> None:
        """Open the files that the process would use as its standard streams."""
        self.opened[mark] = [
            io.FileIO(path, mode) for path, mode in zip(stdio, ("r", "w", "w"), strict=False)
        ]

    def close(self) -> None:
        """Report the exit of every started process."""
        for mark, files in self.opened.items():
            self.nested_processes.on_warden_message("probed", mark, [9, "", ""])
            for each in files:
                each.close()

    def answer(self, mark: str) -> None:
        """Respond asynchronously, as the warden does."""
        loop = asyncio.get_running_loop()
        if self.refusal is not None:
            loop.call_soon(
                self.nested_processes.on_warden_message, "probed", mark, [None, "", self.refusal]
            )
        else:
            loop.call_soon(
                self.nested_processes.on_warden_message, "probing", mark, next(self._pids)
            )

    def signals(self) -> list[tuple[str, int]]:
        return [(each[1], each[2]) for each in self.sent if each[0] == "signal"]

    def request(self) -> Any:
        """Return the latest start request."""
        return next(each for each in reversed(self.sent) if each[0] == "within")

    def flush(self) -> None: ...

    def end(self, container_id: str, number: Signal) -> None:
        self.killed.append((container_id, number))


def nested_containers(
    world: AgentWorld,
    host: Host,
    allowed: NestedPolicy = NestedPolicy.OWN_USER,
    start_limit_s: float = START_LIMIT_S,
) -> NestedContainers:
    is_docker = {"docker"}.__contains__
    return NestedContainers(world.core.state, host, host.end, is_docker, allowed, start_limit_s)


class NestedScene:
    """A task t1 in container c1, and the containers nested in it."""

    def __init__(
        self,
        work_dir: Path | None = None,
        allowed: NestedPolicy = NestedPolicy.OWN_USER,
        start_limit_s: float = START_LIMIT_S,
    ) -> None:
        self.world = AgentWorld()
        self.world.framework.user = ""
        if work_dir is not None:
            state = self.world.core.state
            state.settings = replace(state.settings, work_dir=str(work_dir))
        self.world.run(command("t1"))
        self.world.started("t1")
        self.outermost = self.world.container("t1")
        self.host = Host()
        self.nested = nested_containers(self.world, self.host, allowed, start_limit_s)

    def id(self, *names: str) -> pb.ContainerID:
        """Build the ID of a nested container from its names, outermost first."""
        found = pb.ContainerID(value=self.outermost)
        for name in names:
            found = pb.ContainerID(value=name, parent=found)
        return found

    async def launch(
        self, *names: str, wanted: NestedSpec = WANTED, session: Session | None = None
    ) -> bool:
        return await self.nested.launch(self.id(*names), wanted, session)

    def mark(self, *names: str) -> str:
        return f"{self.outermost}..{'.'.join(names)}"

    def ended(self, *names: str, status: int = 0) -> None:
        """Report that all processes of a nested container have exited."""
        self.host.nested_processes.on_warden_message("probed", self.mark(*names), [status, "", ""])

    def outermost_ended(self, status: int = 0) -> None:
        self.nested.on_root_exited(self.outermost, Exit(status))

    def list_running(self) -> list[str]:
        return [each.container_id.value for each in self.nested.list_running()]
