"""Pausing of Docker containers by a real agent."""

from collections.abc import AsyncIterator

import pytest

from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.docker_tasks import container_info
from tests.kit.agent.dockerd import NEEDS
from tests.kit.agent.fake_master import eventually
from tests.kit.agent.pauses import LONG_S, CrashContract, PausingHost, pausing_host

pytestmark = pytest.mark.needs(*NEEDS)


@pytest.fixture
async def host(dockerd, tmp_path) -> AsyncIterator[PausingHost]:
    async with pausing_host(tmp_path, dockerd.flags, container_info()) as made:
        yield made


class TestDocker(CrashContract):
    pass


async def test_warden_resumes_a_container_when_its_agent_dies_without_keeping_tasks(host, dockerd):
    await host.start_busy("--tasks-on-exit", "end")
    await host.pause()
    assert dockerd.inspect(agent_id="A1")["State"]["Paused"]
    await host.kill()
    await host.until_busy()


async def test_paused_container_dies_of_a_kill_without_a_grace_period(host):
    await host.start_busy()
    await host.pause()
    host.master.kill("t", grace_s=0)
    await host.master.status("t", pb.TASK_KILLED)


@pytest.mark.extended
async def test_pause_that_a_hung_dockerd_carries_out_too_late_is_undone(host, dockerd):
    await host.start_busy()
    dockerd.pause()
    try:
        reply = await host.master.pause("t", LONG_S)
    finally:
        dockerd.resume()
    assert reply.failed
    assert "dockerd did not pause it" in reply.pause.message
    await eventually(lambda: len(host.master.pauses()) == 2)
    await host.until_busy()
    # Stands for a request that dockerd handles only after the one to resume.
    dockerd.client.pause(*dockerd.ids(agent_id="A1"))
    await eventually(lambda: not dockerd.inspect(agent_id="A1")["State"]["Paused"])


async def test_restarted_agent_delivers_the_sigterm_that_a_paused_container_was_owed(host, dockerd):
    await host.start_busy()
    await host.pause()
    dockerd.pause()
    try:
        host.master.kill("t")
        # A ping in the same batch is answered before the kill is handled.
        await host.master.wait_until_delivered()
        await host.master.wait_until_delivered()
        await host.kill()
    finally:
        dockerd.resume()
    await host.start(*host.flags)
    await eventually(host.file("term").exists)
