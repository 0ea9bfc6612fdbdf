"""Health checks and resource statistics of Docker tasks."""

from typing import Any

import pytest

from mesos_py.base.address import Address
from mesos_py.builders.tasks import health_command, health_tcp
from mesos_py.transport import rpc
from mesos_py.v1 import agent_operator_pb2_grpc
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_operator_pb2 import Call
from tests.kit.agent.docker_tasks import docker_task
from tests.kit.agent.dockerd import NEEDS
from tests.kit.agent.fake_master import eventually

pytestmark = pytest.mark.needs(*NEEDS)

SOON: dict[str, Any] = {"delay_s": 0, "interval_s": 0.1, "grace_s": 60, "failures": 1}


async def test_a_command_check_runs_in_the_container_and_kills_the_task_when_it_fails(
    master, agent
):
    given = [pb.Environment.Variable(name="MARK", value="/tmp/up")]
    info = pb.CommandInfo(
        value="touch $MARK; sleep 2; rm $MARK; sleep 1000",
        environment=pb.Environment(variables=given),
    )
    check = health_command('test -f "$MARK" || { echo gone; exit 3; }', **SOON)
    master.run(docker_task("t", command=info, health_check=check))
    await master.until(lambda: any(s.healthy for s in master.updates("t")))
    ended = await master.status("t", pb.TASK_KILLED)
    assert ended.healthy is False
    assert "the command exited with status 3: gone" in ended.message


@pytest.mark.extended
async def test_hanging_health_check_times_out_and_kills_the_task(master, agent, dockerd):
    check = health_command("sleep 1000", **{**SOON, "timeout_s": 0.3, "grace_s": 0})
    master.run(docker_task("t", "sleep 1000", health_check=check))
    ended = await master.status("t", pb.TASK_KILLED)
    assert "timed out after 0.3 s" in ended.message
    await eventually(lambda: not dockerd.ids(agent_id="A1"))


@pytest.mark.extended
async def test_tcp_health_check_runs_in_the_containers_network_namespace(master, agent):
    # The agent listens at this port; the container has a network of its own.
    port = master.registrations[-1].agent_info.port
    check = health_tcp(port, **{**SOON, "grace_s": 0})
    master.run(docker_task("t", "sleep 1000", health_check=check))
    ended = await master.status("t", pb.TASK_KILLED)
    assert f"port {port}: Connection refused" in ended.message


async def test_get_containers_reports_docker_resource_statistics(master, agent):
    master.run(docker_task("t", "sleep 1000"))
    await master.status("t", pb.TASK_RUNNING)
    async with rpc.open_channel(Address("127.0.0.1", await agent.port())) as channel:
        stub: agent_operator_pb2_grpc.AgentOperatorServiceAsyncStub = (
            agent_operator_pb2_grpc.AgentOperatorServiceStub(channel)
        )
        answer = await stub.Execute(Call(type=Call.GET_CONTAINERS))
    (container,) = answer.get_containers.containers
    assert container.resource_statistics.mem_limit_bytes == 64 * 2**20
    assert container.resource_statistics.processes >= 1
