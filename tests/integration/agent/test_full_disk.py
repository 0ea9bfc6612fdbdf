"""An agent that starts while the disk with its checkpoint is full."""

import contextlib
import signal

import pytest

from tests.kit.agent.fake_master import AgentProcess, FakeMaster, eventually, running_agent
from tests.kit.chaos.daemons import Disk

pytestmark = pytest.mark.needs("root", "unshare", "mount", "nsenter")


@pytest.fixture
async def waiting(tmp_path):
    """Yield a master, a full disk and an agent that has restarted on it."""
    work = tmp_path / "agent"
    with contextlib.closing(Disk(work, "4m")) as disk:
        async with FakeMaster() as master:
            async with running_agent(master, work, wrapper=disk.prefix):
                pass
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
