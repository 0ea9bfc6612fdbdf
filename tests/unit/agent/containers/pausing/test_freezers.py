"""Stopping of real process trees with signals, and freezes that do not complete."""

import asyncio
import contextlib
import os
import signal
import subprocess
import uuid
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

from agent.containers.pausing import signal_freezer
from agent.containers.pausing.cgroup_freezer import CgroupFreezer, find_freezer
from agent.containers.pausing.signal_freezer import ProcessTables, SignalFreezer
from agent.containers.warden.leases import Leases
from agent.isolation.cgroups import teardown
from agent.isolation.cgroups.files import Group
from agent.os_level import stopping
from agent.os_level.processes import start_ticks
from mesos_py.errors import Refused, Unavailable
from tests.kit.agent.fake_master import eventually


@pytest.fixture
def start(tmp_path):
    """Provide a function that starts a container, and returns its freezer and main process."""
    started, tables = [], ProcessTables()

    def start(script, **options):
        name = uuid.uuid4().hex
        environment = {"PATH": os.environ["PATH"], "MESOS_CONTAINER_ID": name}
        main = subprocess.Popen(
            ["bash", "-c", script], cwd=tmp_path, env=environment, start_new_session=True
        )
        started.append(main)
        freezer = SignalFreezer(tables, name, main.pid, start_ticks(main.pid), **options)
        return freezer, psutil.Process(main.pid)

    yield start
    for main in started:
        with contextlib.suppress(psutil.NoSuchProcess):
            for each in psutil.Process(main.pid).children(recursive=True):
                each.kill()
        with contextlib.suppress(ProcessLookupError):
            os.killpg(main.pid, signal.SIGKILL)
        main.wait()


def is_stopped(process: psutil.Process) -> bool:
    return process.status() in (psutil.STATUS_STOPPED, psutil.STATUS_ZOMBIE)


async def sleeper(main: psutil.Process) -> psutil.Process:
    await eventually(lambda: [each.name() for each in main.children()] == ["sleep"])
    return main.children()[0]


async def test_freeze_catches_processes_that_fork_meanwhile_and_no_others(start):
    freezer, main = start("for i in 1 2; do (while :; do sh -c 'sh -c :; :'; done) & done; wait")
    _, other = start("exec sleep 600")
    await eventually(lambda: len(main.children()) == 2)
    for _ in range(5):
        await freezer.freeze(lambda: True)
        assert all(map(is_stopped, [main, *main.children(recursive=True)]))
        assert not is_stopped(other)
        await freezer.thaw()
        assert not is_stopped(main)
    await freezer.freeze(lambda: True)


async def test_shell_with_job_control_does_not_notice_a_pause(start, tmp_path):
    freezer, main = start("set -m; sleep 600; echo $? > status")
    child = await sleeper(main)
    await freezer.freeze(lambda: True)
    await freezer.thaw()
    child.terminate()
    await eventually(lambda: main.status() == psutil.STATUS_ZOMBIE)
    # It would be 128 + SIGSTOP if the shell had seen its child stop.
    assert int((tmp_path / "status").read_text()) == 128 + signal.SIGTERM


async def test_lease_continues_an_unmarked_process_whose_parent_died_in_the_pause(start):
    freezer, main = start("env -i setsid sleep 600; :")
    child = await sleeper(main)
    try:
        await freezer.freeze(lambda: True)
        main.kill()
        await eventually(lambda: child.ppid() != main.pid)
        assert is_stopped(child)
        leases = Leases()
        leases.hold("c", 0.0, await freezer.lease())
        leases.thaw_due()
        assert not is_stopped(child)
        assert leases.wait_s() is None
    finally:
        child.kill()


async def test_process_that_does_not_stop_fails_the_freeze(start, monkeypatch):
    freezer, main = start("exec sleep 600", timeout_s=0.01)
    monkeypatch.setattr(stopping, "is_stopped", lambda _: False)
    with pytest.raises(Unavailable, match=f"process {main.pid} did not stop"):
        await freezer.freeze(lambda: True)
    await freezer.thaw()
    assert not is_stopped(main)


@pytest.mark.skipif(
    not Path("/proc/thread-self/children").exists(), reason="needs CONFIG_PROC_CHILDREN"
)
async def test_descendants_are_stopped_before_the_first_search(start, monkeypatch):
    freezer, main = start("sleep 600; :")
    child, table, seen = await sleeper(main), stopping.ProcessTable, []

    def read():
        seen.append(is_stopped(main) and is_stopped(child))
        return table()

    monkeypatch.setattr(stopping, "ProcessTable", read)
    await freezer.freeze(lambda: True)
    assert seen == [True, True]


async def test_simultaneous_searches_read_each_environment_at_most_twice(start, monkeypatch):
    mains, read, tables = [start("exec sleep 600")[1].pid for _ in range(8)], [], ProcessTables()
    monkeypatch.setattr(stopping, "marked_container", lambda pid: read.append(pid) or "")
    searches = (tables.search("c", pid, start_ticks(pid), {}) for pid in mains)
    found = await asyncio.gather(*searches)
    assert [first.pid for [first], *_ in found] == mains
    # The first search has a reading to itself, and the others share the second.
    assert 1 <= max(map(read.count, mains)) <= 2


async def test_searches_that_outlast_the_timeout_do_not_fail_the_freeze(start, monkeypatch):
    freezer, main = start("sleep 600; :")
    child, table, clock = await sleeper(main), stopping.ProcessTable, [0.0]

    def read_slowly():
        clock[0] += 60
        return table()

    monkeypatch.setattr(signal_freezer, "time", SimpleNamespace(monotonic=lambda: clock[0]))
    monkeypatch.setattr(stopping, "ProcessTable", read_slowly)
    monkeypatch.setattr(stopping, "children_of", lambda _: [])
    await freezer.freeze(lambda: True)
    assert is_stopped(child)


async def test_container_in_which_every_search_finds_a_new_process_fails(start, monkeypatch):
    freezer, main = start("exec sleep 600", timeout_s=0)
    # No process has a negative start time, so these count as exited and get no signal.
    ticks = iter(range(-1, -100, -1))
    monkeypatch.setattr(
        stopping.ProcessTable,
        "generations",
        lambda *_: [[stopping.Process(main.pid, 0, 0, next(ticks))]],
    )
    with pytest.raises(Unavailable, match="still started processes"):
        await freezer.freeze(lambda: True)


async def test_process_of_another_user_fails_the_freeze(start, monkeypatch):
    def refuse(*_):
        raise PermissionError

    freezer, _ = start("exec sleep 600")
    monkeypatch.setattr(stopping, "send", refuse)
    with pytest.raises(Refused, match="belongs to another user"):
        await freezer.freeze(lambda: True)
    await freezer.thaw()


async def test_v2_cgroup_that_does_not_freeze_fails_and_is_thawed(tmp_path, monkeypatch):
    monkeypatch.setattr(teardown, "FREEZE_TIMEOUT_S", 0)
    (tmp_path / "cgroup.freeze").touch()
    (tmp_path / "cgroup.events").write_text("populated 1\nfrozen 0\n")
    freezer = CgroupFreezer(2, Group(str(tmp_path)), timeout_s=0)
    with pytest.raises(Unavailable, match="did not freeze"):
        await freezer.freeze(lambda: True)
    await freezer.thaw()
    assert (tmp_path / "cgroup.freeze").read_text() == "0"


async def test_v1_cgroup_that_is_stuck_in_freezing_is_thawed_before_the_next_attempt(monkeypatch):
    written = []

    class Stuck(Group):
        def write(self, name, value):
            written.append(value)

        def read(self, name):
            return "FROZEN" if "THAWED" in written else "FREEZING"

    monkeypatch.setattr(teardown, "FREEZE_TIMEOUT_S", 0)
    await CgroupFreezer(1, Stuck("c"), timeout_s=600).freeze(lambda: True)
    assert written == ["FROZEN", "THAWED", "FROZEN"]


def test_process_outside_a_containers_cgroup_has_no_freezer():
    assert find_freezer(os.getpid(), uuid.uuid4().hex) is None


def test_thaw_that_fails_is_repeated_and_a_removed_cgroup_ends_the_lease(tmp_path: Path):
    leases = Leases()
    leases.hold("gone", 1e12, ["cgroup", str(tmp_path / "gone"), "0"])
    leases.hold("docker", 1e12, ["docker", str(tmp_path / "docker.sock"), "/unpause"])
    leases.thaw_due()
    assert leases.pending() == ["gone", "docker"]
    leases.expire("gone", "docker")
    leases.thaw_due()
    assert leases.pending() == ["docker"]
