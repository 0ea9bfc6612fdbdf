"""The health monitor, with fake checks and a fake file system."""

import asyncio
import os
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from agent.health.disk import Disk
from agent.health.flags import HealthFlags
from agent.health.monitor import HealthMonitor, Host
from agent.health.processes import check_script
from agent.sandboxes.collector import disk_usage
from mesos_py.errors import InvalidValue
from mesos_py.telemetry.metrics import Metrics


@pytest.fixture
def space(monkeypatch):
    found = SimpleNamespace(f_frsize=1 << 20, f_blocks=10**6, f_files=10**6)
    found.f_bavail = found.f_bfree = found.f_favail = found.f_ffree = 10**6
    monkeypatch.setattr(os, "statvfs", lambda _: found)
    return found


@pytest.fixture
def host():
    names = ("launcher", "launches", "docker", "script")
    return Host({name: AsyncMock(return_value="") for name in names}, str, Mock(), Mock())


@pytest.fixture
async def monitor(tmp_path, space, host):
    flags = HealthFlags(health_interval_s=0.001, health_timeout_s=0.01)
    made = HealthMonitor(Disk(tmp_path, flags), flags, Metrics())
    running = asyncio.create_task(made.run(host))
    await made.checked.wait()
    yield made
    running.cancel()
    await asyncio.wait([running])


async def eventually(condition):
    while not condition():  # noqa: ASYNC110
        await asyncio.sleep(0.001)


async def diagnose(monitor):
    done = asyncio.get_running_loop().create_future()
    monitor.diagnose(done.set_result)
    return await done


@pytest.mark.parametrize("name", ["docker", "script"])
async def test_agent_is_unhealthy_while_a_check_fails(monitor, host, name):
    host.checks[name].return_value = "broken"
    await eventually(lambda: monitor.problems)
    assert monitor.problems == {name: "broken"}
    host.checks[name].return_value = ""
    await eventually(lambda: not monitor.problems)


async def test_hung_launcher_is_reported_and_then_replaced(monitor, host):
    host.checks["launcher"].side_effect = asyncio.Event().wait
    await eventually(lambda: host.replace_launcher.called)
    assert monitor.reason == "the launcher did not answer within 0.01 s"


async def test_failed_launches_share_one_test_launch_and_leave_a_good_host_healthy(monitor, host):
    faults = await asyncio.gather(*(diagnose(monitor) for _ in range(100)))
    assert (set(faults), monitor.problems) == ({""}, {})
    assert host.checks["launches"].call_count == 1


async def test_failed_test_launch_is_repeated_until_it_passes(monitor, host):
    host.checks["launches"].return_value = "cannot fork"
    assert await diagnose(monitor) == monitor.reason == "cannot fork"
    host.checks["launches"].return_value = ""
    await eventually(lambda: not monitor.problems)


async def test_launch_that_may_have_filled_the_disk_is_not_returned(monitor, space):
    space.f_bavail = 0
    assert await diagnose(monitor) == ""
    assert list(monitor.problems) == ["disk_space"]


@pytest.mark.parametrize(
    ("field", "name", "minimum"), [("f_bavail", "disk_space", 2048), ("f_favail", "inodes", 5000)]
)
async def test_space_check_recovers_only_above_its_minimum(monitor, space, field, name, minimum):
    for free, fails in [(minimum, False), (minimum - 1, True), (minimum, True), (10**4, False)]:
        setattr(space, field, free)
        monitor.check_space()
        assert (name in monitor.problems) == fails


async def test_unusable_sandbox_parent_fails_the_work_dir_check(monitor, tmp_path):
    (tmp_path / "agents").touch()
    assert await diagnose(monitor) == "the work directory is not writable: Not a directory"


def test_file_system_without_an_inode_limit_is_healthy(tmp_path, space):
    space.f_files = space.f_favail = space.f_ffree = 0
    assert not any(Disk(tmp_path, HealthFlags()).check_space().values())
    assert disk_usage("") == 0


def test_sandbox_collection_counts_inodes(space):
    space.f_ffree = 10**5
    assert disk_usage("") == 0.9


def test_minimum_above_the_disk_size_is_rejected(tmp_path, space):
    with pytest.raises(InvalidValue, match="health-min-free-inodes: 2000000"):
        Disk(tmp_path, HealthFlags(health_min_free_inodes=2 * 10**6))


@pytest.mark.parametrize(("mode", "why"), [(0o644, "not an executable"), (0o777, "all users")])
def test_unusable_script_is_rejected(tmp_path, mode, why):
    (script := tmp_path / "check").touch()
    script.chmod(mode)
    with pytest.raises(InvalidValue, match=why):
        check_script(script)
