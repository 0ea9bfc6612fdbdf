"""The agent's termination of processes orphaned by a lost warden, whatever their environment."""

from __future__ import annotations

import asyncio
import signal
import subprocess
from collections.abc import AsyncIterator

import pytest

from agent.containers.recovery.orphans import Orphans
from agent.core.state.records import Exit
from agent.os_level.processes import container_of
from tests.kit.waiting import until

WITHIN_S = 60


class Scene:
    def __init__(self) -> None:
        self.ended: dict[str, Exit] = {}
        self.strays = Orphans("/nonexistent", self.ended.__setitem__, lambda: None)
        self.started: list[subprocess.Popen[bytes]] = []

    def start(self, mark: str = "") -> int:
        """Start a session leader, like a container's first process."""
        given = {"MESOS_CONTAINER_ID": mark} if mark else {"A": "1"}
        process = subprocess.Popen(["/bin/sleep", "600"], env=given, start_new_session=True)
        self.started.append(process)
        # Popen returns during the exec, before the process can be identified.
        until(lambda: container_of(process.pid) == mark)
        return process.pid

    async def gone(self) -> None:
        self.strays.reap()
        async with asyncio.timeout(WITHIN_S):
            await self.strays.wait_empty()


@pytest.fixture
async def scene() -> AsyncIterator[Scene]:
    made = Scene()
    yield made
    asyncio.get_running_loop().remove_signal_handler(signal.SIGCHLD)
    for process in made.started:
        process.kill()
        process.wait()


async def test_orphaned_container_process_that_cleared_its_environment_is_still_killed(scene):
    scene.strays.kill_child("c1..a", scene.start())
    await scene.gone()
    assert scene.ended == {"c1..a": Exit(9)}


async def test_orphan_pid_reused_by_another_container_is_not_sent_sigkill(scene):
    pid = scene.start("c2")
    scene.strays.kill_child("c1..a", pid)
    scene.strays.signal("c1..a", signal.SIGTERM)
    await scene.gone()
    assert scene.ended == {"c1..a": Exit(15)}


async def test_kill_all_kills_top_level_and_nested_orphaned_containers(scene):
    for mark in ("c1", "c1..a"):
        scene.strays.add_child(mark, scene.start(mark))
    scene.strays.kill_all()
    await scene.gone()
    assert scene.ended == {"c1": Exit(9), "c1..a": Exit(9)}
