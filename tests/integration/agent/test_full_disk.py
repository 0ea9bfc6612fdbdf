"""An agent that starts while the disk with its checkpoint is full."""

import contextlib
import shutil
import signal

import aiohttp
import psutil
import pytest

from tests.kit.agent.fake_master import AgentProcess, FakeMaster, eventually, running_agent
from tests.kit.chaos.daemons import Disk

pytestmark = pytest.mark.needs("root", "unshare", "mount", "nsenter")


@pytest.fixture
async def waiting(tmp_path):
    """Yield a master, a full disk and an agent that has restarted on it without a reserve."""
    work = tmp_path / "agent"
    with contextlib.closing(Disk(work, "4m")) as disk:
        async with FakeMaster() as master:
            async with running_agent(master, work, wrapper=disk.prefix):
                pass
            shutil.rmtree(disk.path / "health")
            disk.fill()
            agent = AgentProcess(master.address, work, "--tasks-on-exit=keep", wrapper=disk.prefix)
            try:
                await eventually(lambda: "the agent waits" in agent.log.read_text())
                yield master, disk, agent
            finally:
                agent.process.kill()
                agent.process.wait()


async def test_agent_registers_once_disk_space_is_freed(waiting):
    master, disk, agent = waiting
    assert "the disk is full" in agent.log.read_text()
    assert len(master.registrations) == 1
    process = psutil.Process(agent.process.pid)
    await eventually(process.net_connections)
    url = f"http://127.0.0.1:{process.net_connections()[0].laddr.port}"
    async with aiohttp.ClientSession(url) as session:
        health, metrics = await session.get("/health"), await session.get("/metrics")
        assert (health.status, "the disk is full" in await health.text()) == (503, True)
        assert 'health_check_failing{check="disk_space"} 1' in await metrics.text()
    disk.free()
    await master.registered(2)
    agent.process.send_signal(signal.SIGINT)
    assert await agent.ended() == 0


@pytest.mark.parametrize(("number", "code"), [(signal.SIGTERM, 0), (signal.SIGINT, 2)])
@pytest.mark.extended
async def test_agent_waiting_for_disk_space_exits_0_on_sigterm_and_2_on_sigint(
    waiting, number, code
):
    _, _, agent = waiting
    agent.process.send_signal(number)
    assert await agent.ended() == code
    assert "--recover" not in agent.log.read_text()


@pytest.mark.parametrize(
    ("exhaust", "check"), [(Disk.fill, "disk_space"), (Disk.use_up_inodes, "inodes")]
)
@pytest.mark.extended
async def test_agent_restarts_on_its_reserve_and_registers_as_unhealthy(tmp_path, exhaust, check):
    work = tmp_path / "agent"
    with contextlib.closing(Disk(work, "32m")) as disk:
        async with FakeMaster() as master:
            async with running_agent(master, work, wrapper=disk.prefix):
                pass
            exhaust(disk)
            async with running_agent(master, work, wrapper=disk.prefix):
                await master.registered(2)
                assert [each.check for each in master.registrations[-1].problems] == [check]
