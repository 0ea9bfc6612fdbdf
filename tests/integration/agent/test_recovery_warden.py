"""Agent recovery when the warden has died, hangs or has timed out."""

from __future__ import annotations

import asyncio
import os
import re
import select
import shutil
import signal
import socket
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from agent.containers.warden import census, client
from agent.daemon import predecessors
from mesos_py.errors import HostNotReady
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import command
from tests.kit.agent.fake_master import FakeMaster, eventually, processes_of, until_gone
from tests.kit.agent.host import Host, warden_of

# Whether the kernel tells a process's exit status to others than its parent.
TELLS_STATUS = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) >= (6, 15)


@pytest.fixture
async def master() -> AsyncIterator[FakeMaster]:
    async with FakeMaster() as made:
        yield made


@pytest.fixture
async def host(master: FakeMaster, tmp_path: Path) -> AsyncIterator[Host]:
    made = Host(master, tmp_path / "agent")
    try:
        yield made
    finally:
        await made.close()


async def test_tasks_are_still_monitored_after_both_agent_and_warden_die(master, host):
    agent = await host.start()
    master.run(command("t", "sleep 600 & exec sleep 600"), command("u", "exec sleep 600"))
    await master.status("t", pb.TASK_RUNNING)
    pid = (await master.status("u", pb.TASK_RUNNING)).container_status.executor_pid
    await eventually(lambda: len(processes_of("t")) == 2)
    warden = warden_of(agent)
    await host.kill()
    os.kill(warden, signal.SIGKILL)
    await until_gone(warden)
    await host.start()
    # New tasks start as usual, and running tasks continue.
    master.run(command("new"))
    await master.status("new", pb.TASK_FINISHED)
    assert processes_of("u") == [pid]
    os.kill(pid, signal.SIGTERM)
    ended = await master.status("u", pb.TASK_FAILED)
    if TELLS_STATUS:
        assert ended.exit_status.signal == signal.SIGTERM
    else:
        assert "exit status unknown" in ended.message
    master.kill("t", grace_s=0)
    await master.status("t", pb.TASK_KILLED)
    assert processes_of("t") == []


async def test_tasks_survive_the_death_of_a_reattached_warden(master, host):
    agent = await host.start()
    master.run(command("t", "exec sleep 600"))
    pid = (await master.status("t", pb.TASK_RUNNING)).container_status.executor_pid
    warden = warden_of(agent)
    await host.kill()
    await host.start()
    os.kill(warden, signal.SIGKILL)
    master.run(command("new"))
    await master.status("new", pb.TASK_FINISHED)
    assert processes_of("t") == [pid]
    master.kill("t", grace_s=0)
    await master.status("t", pb.TASK_KILLED)
    assert processes_of("t") == []


@pytest.mark.parametrize("code", [0, 3])
async def test_exit_code_outlives_the_death_of_a_reattached_warden(master, host, tmp_path, code):
    agent = await host.start()
    script = f"sleep 600 & until [ -e {tmp_path}/go ]; do sleep 0.05; done; exit {code}"
    master.run(command("t", script))
    await master.status("t", pb.TASK_RUNNING)
    warden = warden_of(agent)
    await host.kill()
    await host.start()
    os.kill(warden, signal.SIGKILL)
    await until_gone(warden)
    master.run(command("new"))
    await master.status("new", pb.TASK_FINISHED)

    (tmp_path / "go").touch()

    has_succeeded = TELLS_STATUS and code == 0
    ended = await master.status("t", pb.TASK_FINISHED if has_succeeded else pb.TASK_FAILED)
    assert ended.exit_status.HasField("exit_code") == TELLS_STATUS
    assert ended.exit_status.exit_code == (code if TELLS_STATUS else 0)
    assert processes_of("t") == []


async def test_hung_warden_is_killed_and_its_tasks_keep_running(master, host, monkeypatch):
    agent = await host.start()
    master.run(command("t", "exec sleep 600"))
    pid = (await master.status("t", pb.TASK_RUNNING)).container_status.executor_pid
    warden = warden_of(agent)
    await host.kill()
    os.kill(warden, signal.SIGSTOP)
    monkeypatch.setattr(client, "_RESPONSE_TIMEOUT_S", 0.2)
    assert await asyncio.to_thread(client.attach, str(host.work_dir)) is None
    await until_gone(warden)
    await host.start()
    assert processes_of("t") == [pid]


async def test_attaching_to_a_warden_that_exits_during_the_connect_returns_none(tmp_path):
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(str(tmp_path / "warden.sock"))
    listener.listen()
    found = asyncio.create_task(asyncio.to_thread(client.attach, str(tmp_path)))
    await eventually(lambda: select.select([listener], [], [], 0)[0])
    listener.close()
    assert await found is None


async def test_late_agent_startup_failure_leaves_tasks_running(master, host):
    await host.start()
    master.run(command("t", "exec sleep 600"))
    pid = (await master.status("t", pb.TASK_RUNNING)).container_status.executor_pid
    await host.kill()
    (host.work_dir / "executors.sock").unlink()
    (host.work_dir / "executors.sock").mkdir()
    assert await host.launch().ended() != 0
    assert processes_of("t") == [pid]
    (host.work_dir / "executors.sock").rmdir()
    await host.start()
    master.kill("t", grace_s=0)
    await master.status("t", pb.TASK_KILLED)


async def test_warden_kills_tasks_after_the_agent_recovery_timeout(master, host):
    agent = await host.start("--recovery-timeout", "300ms")
    master.run(command("t", "trap '' TERM; sleep 600 & wait"))
    await master.status("t", pb.TASK_RUNNING)
    warden = warden_of(agent)
    await host.kill()
    await until_gone(warden)
    assert processes_of("t") == []
    await host.start()
    assert (await master.status("t", pb.TASK_FAILED)).exit_status.signal == signal.SIGKILL


async def test_warden_kills_its_tasks_and_exits_if_the_work_dir_was_removed(master, host):
    """No agent can recover the tasks, and the warden cannot persist their exit statuses."""
    agent = await host.start()
    master.run(command("t", "exec sleep 600"))
    await master.status("t", pb.TASK_RUNNING)
    warden = warden_of(agent)
    await host.kill()
    shutil.rmtree(host.work_dir)
    await until_gone(warden)
    assert processes_of("t") == []


async def test_agent_does_not_start_beside_tasks_that_it_cannot_recover(
    master, host, tmp_path, monkeypatch
):
    address = ("--hostname", tmp_path.name.replace("_", "-"), "--advertise-port", "5061")
    agent = await host.start(*address)
    master.run(command("t", "exec sleep 600"))
    pid = (await master.status("t", pb.TASK_RUNNING)).container_status.executor_pid
    same = pb.AgentInfo(hostname=address[1], ip="127.0.0.1", port=5061)
    other = pb.AgentInfo(hostname=address[1], ip="127.0.0.1", port=5062)
    old, new = host.work_dir, Host(master, tmp_path / "new")
    check = predecessors.require_no_abandoned_tasks
    await host.leave()

    refused = new.launch(*address)
    assert await refused.ended() == 1
    assert f"`--work-dir {old} --recover cleanup`" in refused.log.read_text()
    check(new.work_dir, other)
    check(old, same)

    copy = shutil.copytree(old, tmp_path / "copy", ignore=shutil.ignore_patterns("*.sock"))
    with pytest.raises(HostNotReady, match=f"ran in {old} before"):
        check(copy, other)

    with monkeypatch.context() as patch:
        patch.setattr(os, "getuid", lambda: os.geteuid() + 1)
        assert warden_of(agent) not in [each.process.pid for each in census.find_wardens()]

    moved = host.work_dir = old.rename(tmp_path / "moved")
    old.mkdir()
    check(moved, same)
    with pytest.raises(HostNotReady, match=f"ran in {moved} before"):
        check(old, same)

    # A warden of 0.5.0 does not keep the lock file open, so only its original path is known.
    (moved / "lock").unlink()
    monkeypatch.setattr(predecessors, "_WIPE_TIMEOUT_S", 0)
    with pytest.raises(HostNotReady, match="was wiped or replaced"):
        check(old, same)
    assert processes_of("t") == [pid]
