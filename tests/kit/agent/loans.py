"""A real agent with a busy task, and the tests that CPU loans must pass on every runtime."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any, Final

import psutil
import pytest

from agent.isolation.cgroups.files import MOUNTINFO, Group
from mesos_py.host.cgroup_mounts import choose_mounts, lineage, mounts_of, own_groups
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import command
from tests.kit.agent.fake_master import FakeMaster, eventually, until_gone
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


class LendingHost(Host):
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

    async def start_task(self, script: str, *flags: str, **info: Any) -> None:
        await self.start(*self.flags, *flags)
        task = command("t", script, container=self.container, grace_s=LONG_S, **info)
        task.resources.extend(Resources.of(mem=64).to_proto())
        self.master.run(task)
        self.pid = (await self.master.status("t", pb.TASK_RUNNING)).container_status.executor_pid

    async def start_busy(self, *flags: str, **info: Any) -> None:
        """Start the agent and the task, and wait until all of its processes are at work."""
        await self.start_task(BUSY, *flags, **info)
        await eventually(lambda: all(self.counts()))

    def file(self, name: str) -> Path:
        assert self.agent is not None
        return self.agent.sandbox("t") / name

    def counts(self) -> list[int]:
        files = map(self.file, _FILES)
        return [each.stat().st_size if each.exists() else 0 for each in files]

    async def lend(self) -> int:
        """Fill the agent with a neighbour, lend the task's CPU, and return the borrower's pid."""
        self.master.pause("t", LONG_S)
        limit = pb.DurationInfo(nanoseconds=LONG_S * 10**9)
        for task in (
            command("neighbour", "exec sleep 1000", cpus=7),
            command("short", "exec sleep 1000", max_completion_time=limit),
        ):
            task.resources.extend(Resources.of(mem=64).to_proto())
            self.master.run(task)
            status = await self.master.status(task.task_id.value, pb.TASK_RUNNING)
        return status.container_status.executor_pid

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
async def lending_host(
    directory: Path, flags: Sequence[str] = (), container: pb.ContainerInfo | None = None
) -> AsyncIterator[LendingHost]:
    async with FakeMaster() as master:
        host = LendingHost(master, directory / "agent", flags, container)
        try:
            yield host
        finally:
            if host.agent is not None:
                host.agent.process.kill()
                await host.agent.ended()
            await host.close(*flags)


def cgroups_of(pid: int, controller: str) -> list[Group]:
    own = own_groups(Path(f"/proc/{pid}/cgroup").read_text())
    mounts = choose_mounts(mounts_of(MOUNTINFO.read_text()), own)
    return list(map(Group, lineage(mounts, own, controller)))


def weight_of(pid: int, level: int = 0) -> float:
    """Return the CPUs for which a process's cgroup, or an ancestor of it, is weighted."""
    group = cgroups_of(pid, "cpu")[level]
    name, unit = ("cpu.shares", 1024) if group.has("cpu.shares") else ("cpu.weight", 100)
    return round(int(group.read(name)) / unit, 1)


class LoanContract:
    """Tests for a module that has a `host` fixture from `lending_host`."""

    @pytest.fixture
    def freeze(self):
        """Return a function that freezes the task behind the agent's back."""

        def stop(host):
            main = psutil.Process(host.pid)
            for each in (main, *main.children(recursive=True)):
                with contextlib.suppress(psutil.NoSuchProcess):
                    each.suspend()

        return stop

    async def test_lender_keeps_running_and_a_restarted_agent_reports_the_loan(self, host):
        await host.start_busy()
        await host.lend()
        await host.until_busy()
        await host.kill_with_warden()
        await host.start(*host.flags)
        assert any(each.pause.paused for each in host.master.registrations[-1].tasks)
        await host.until_busy()

    @pytest.mark.extended
    async def test_cleanup_kills_a_frozen_task(self, host, freeze):
        await host.start_busy()
        await host.kill_with_warden()
        freeze(host)
        await host.close(*host.flags)
        await until_gone(host.pid)
