"""A real agent with a busy task, and the tests that every way of pausing must pass."""

from __future__ import annotations

import contextlib
import itertools
import os
import signal
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any, Final

from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import command
from tests.kit.agent.fake_master import Call, FakeMaster, eventually, until_gone
from tests.kit.agent.host import Host, warden_of

LONG_S: Final = 600
# The main process, a child and a daemon in a session of its own each append to a file.
BUSY: Final = """
cd $MESOS_SANDBOX
count='while :; do echo >> $0; sleep 0.02; done'
sh -c "$count" child &
(setsid sh -c "$count" daemon &)
trap 'echo handled > term; exit 0' TERM
while :; do echo >> main; sleep 0.02; done
"""
_FILES: Final = ("main", "child", "daemon")


class PausingHost(Host):
    """A host whose agent runs the task "t" with these `flags` and in this `container`."""

    def __init__(
        self,
        master: FakeMaster,
        work_dir: Path,
        flags: Sequence[str],
        container: pb.ContainerInfo | None,
    ) -> None:
        super().__init__(master, work_dir)
        self.flags = flags
        self.container = container
        self.pid = 0
        self._numbers = itertools.count()

    async def start_busy(self, *flags: str, **info: Any) -> None:
        """Start the agent and the task, and wait until all of its processes are at work."""
        await self.start(*self.flags, *flags)
        task = command("t", BUSY, container=self.container, grace_s=LONG_S, **info)
        task.resources.extend(Resources.of(mem=64).to_proto())
        self.master.run(task)
        self.pid = (await self.master.status("t", pb.TASK_RUNNING)).container_status.executor_pid
        await eventually(lambda: all(self.counts()))

    def file(self, name: str) -> Path:
        assert self.agent is not None
        return self.agent.sandbox("t") / name

    def counts(self) -> list[int]:
        files = map(self.file, _FILES)
        return [each.stat().st_size if each.exists() else 0 for each in files]

    async def pause(self, seconds: float = LONG_S) -> Call.UpdatePause:
        reply = await self.master.pause("t", seconds)
        assert not reply.failed, reply.pause.message
        return reply

    async def run_short_task(self) -> None:
        """Run a task on all of the agent's CPUs, for as long as several rounds of BUSY take."""
        task = command(f"short{next(self._numbers)}", "sleep 0.2", cpus=8)
        task.resources.extend(Resources.of(mem=64).to_proto())
        self.master.run(task)
        await self.master.status(task.task_id.value, pb.TASK_FINISHED)

    async def assert_frozen(self) -> None:
        before = self.counts()
        await self.run_short_task()
        assert self.counts() == before

    async def until_busy(self) -> None:
        before = self.counts()
        await eventually(lambda: all(a > b for a, b in zip(self.counts(), before, strict=True)))

    async def kill_with_warden(self) -> None:
        assert self.agent is not None
        warden = warden_of(self.agent)
        await self.kill()
        os.kill(warden, signal.SIGKILL)
        await until_gone(warden)


@contextlib.asynccontextmanager
async def pausing_host(
    directory: Path, flags: Sequence[str] = (), container: pb.ContainerInfo | None = None
) -> AsyncIterator[PausingHost]:
    async with FakeMaster() as master:
        host = PausingHost(master, directory / "agent", flags, container)
        try:
            yield host
        finally:
            if host.agent is not None:
                host.agent.process.kill()
                await host.agent.ended()
            await host.close(*flags)


class PauseContract:
    """Tests for a module that has a `host` fixture from `pausing_host`."""

    async def test_paused_task_stops_continues_and_handles_sigterm(self, host):
        await host.start_busy()
        assert host.master.registrations[0].can_pause
        assert (await host.pause()).pause.paused
        await host.assert_frozen()
        assert not (await host.pause(0)).pause.paused
        await host.until_busy()
        await host.pause()
        host.master.kill("t")
        await eventually(host.file("term").exists)
        host.master.kill("t", grace_s=0)
        await host.master.status("t", pb.TASK_KILLED)

    async def test_pause_survives_a_restart_and_ends_with_its_lease_without_an_agent(self, host):
        await host.start_busy()
        await host.pause()
        before = host.counts()
        await host.kill()
        await host.start(*host.flags)
        assert host.master.registrations[-1].tasks[0].pause.paused
        await host.run_short_task()
        assert host.counts() == before
        await host.pause(2)
        await host.kill()
        await host.until_busy()


class CrashContract(PauseContract):
    """Further tests, of the paths that depend on the freezer but not on the runtime."""

    async def test_recovery_thaws_a_task_whose_lease_ended_without_agent_and_warden(self, host):
        await host.start_busy()
        await host.pause(2)
        await host.kill_with_warden()
        await host.start(*host.flags)
        await host.until_busy()

    async def test_cleanup_kills_a_frozen_task_that_has_lost_its_warden(self, host):
        await host.start_busy()
        await host.pause()
        await host.kill_with_warden()
        await host.close(*host.flags)
        await until_gone(host.pid)
