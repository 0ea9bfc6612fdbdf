"""Helpers for tests that stop, kill and restart an agent."""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path
from typing import Final

from mesos_py.model.task_states import short_name
from tests.kit.agent.fake_master import AgentProcess, FakeMaster
from tests.kit.forkserver import MESOS_PY, run_command

KEEP: Final = ("--tasks-on-exit", "keep")


class Host:
    """A work directory in which an agent is started repeatedly."""

    def __init__(self, master: FakeMaster, work_dir: Path) -> None:
        self.master = master
        self.work_dir = work_dir
        self.agent: AgentProcess | None = None
        # A command prefix that must exec the agent.
        self.wrapper: tuple[str, ...] = ()

    async def start(self, *flags: str) -> AgentProcess:
        times = len(self.master.registrations)
        self.agent = self.launch(*flags)
        await self.master.registered(times + 1)
        return self.agent

    def launch(self, *flags: str) -> AgentProcess:
        """Start the agent without waiting for it to register."""
        return AgentProcess(self.master.address, self.work_dir, *KEEP, *flags, wrapper=self.wrapper)

    async def kill(self) -> None:
        assert self.agent is not None
        self.agent.process.kill()
        await self.agent.ended()

    async def leave(self) -> None:
        """Stop the agent with SIGTERM, as a service manager does."""
        assert self.agent is not None
        self.agent.process.terminate()
        assert await self.agent.ended() == 0

    async def close(self, *flags: str) -> None:
        """Stop the agent and clean up any tasks that the test left, using these agent flags."""
        if self.agent is not None and self.agent.process.poll() is None:
            self.agent.process.send_signal(signal.SIGINT)
            await self.agent.ended()
        cleaned = clean_up(self.work_dir, "cleanup", *flags)
        assert cleaned.returncode == 0, cleaned.stderr


def clean_up(work_dir: Path, how: str = "cleanup", *flags: str) -> subprocess.CompletedProcess[str]:
    where = ("--master", "127.0.0.1:1", "--work-dir", str(work_dir))
    return run_agent(*where, "--recover", how, *flags)


def run_agent(*flags: str) -> subprocess.CompletedProcess[str]:
    """Run an agent that is expected to exit by itself."""
    done = run_command([*MESOS_PY, "agent", *flags], Path.cwd(), os.environ)
    return subprocess.CompletedProcess(
        done.args, done.returncode, done.stdout.decode(), done.stderr.decode()
    )


def warden_of(agent: AgentProcess) -> int:
    """Return the pid of the warden that the agent started or reconnected to."""
    for line in agent.log.read_text().splitlines():
        if "warden started" in line or "warden found" in line:
            return int(line.rpartition("pid=")[2].split()[0])
    raise AssertionError(agent.log.read_text())


def distinct_states(master: FakeMaster, task_id: str) -> list[str]:
    """Return the states of a task's updates, without the duplicates that a restart resends."""
    different = {status.uuid: status for status in master.updates(task_id)}
    return [short_name(status.state) for status in different.values()]
