"""Tasks with their own network namespaces, run by a real agent on a simulated host."""

from __future__ import annotations

import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from agent.isolation.network import names
from agent.isolation.network.nat import Nat
from agent.isolation.network.rules import Entry
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import command
from tests.kit.agent.fake_master import AgentProcess, FakeMaster, eventually, running_agent
from tests.kit.cluster import Cluster
from tests.kit.networks import ADDRESS, Machine, device_names, greet, in_own_thread

pytestmark = pytest.mark.needs("root")

PLAIN = {"lo", "eth0"}
FLAGS = ("--isolation", "network,rlimits", "--resources", "ports:[31000-31099]")
# Prints "ready", then replies to each connection with its name.
SERVE = """
import os, socket, sys
listening = socket.create_server(("0.0.0.0", int(sys.argv[1])))
print("ready", os.environ.get("MESOS_CONTAINER_IP"), flush=True)
while True:
    connection, _ = listening.accept()
    connection.sendall(sys.argv[2].encode())
    connection.close()
"""


@pytest.fixture
async def master(here: Machine) -> AsyncIterator[FakeMaster]:
    async with FakeMaster() as made:
        yield made


@pytest.fixture
async def agent(master: FakeMaster, tmp_path: Path) -> AsyncIterator[AgentProcess]:
    async with running_agent(master, tmp_path / "agent", *FLAGS) as made:
        yield made


def server(task_id: str, tmp_path: Path, *ports: int, inside: int = 0, **network) -> pb.TaskInfo:
    """Return a task that replies with its ID on its port."""
    script = tmp_path / "serve.py"
    script.write_text(SERVE)
    port = str(inside) if inside else "$PORT0"
    task = command(task_id, f"exec python3 {script} {port} {task_id}")
    task.resources.extend(Resources.of(ports=[(each, each) for each in ports]).to_proto())
    task.container.type = pb.ContainerInfo.MESOS
    task.container.network_infos.add(**network)
    return task


async def ready(agent: AgentProcess, task_id: str) -> str:
    """Wait until the server listens, and return its address."""
    await eventually(lambda: agent.output(task_id).endswith("\n"))
    return agent.output(task_id).split()[1]


async def test_task_is_reachable_on_its_port_and_its_network_is_cleaned_up(
    here, master, agent, tmp_path
):
    master.run(server("web", tmp_path, 31000))
    assert await ready(agent, "web") == "10.213.0.2"
    running = await master.status("web", pb.TASK_RUNNING)
    (network,) = running.container_status.network_infos
    assert [each.ip_address for each in network.ip_addresses] == ["10.213.0.2"]
    assert here.outside(lambda: greet(ADDRESS, 31000)) == "web"
    master.kill("web")
    await master.status("web", pb.TASK_KILLED)
    await eventually(lambda: device_names() == {*PLAIN, names.bridge("A1")})
    assert mapped_ports() == []
    await agent.stop()
    assert device_names() == PLAIN


@pytest.mark.extended
async def test_two_tasks_listen_on_the_same_port_each_in_its_own_network(
    here, master, agent, tmp_path
):
    for task_id, port in (("one", 31000), ("two", 31001)):
        mapping = pb.NetworkInfo.PortMapping(host_port=port, container_port=8080)
        master.run(server(task_id, tmp_path, port, inside=8080, port_mappings=[mapping]))
        await ready(agent, task_id)
    assert here.outside(lambda: greet(ADDRESS, 31000)) == "one"
    assert here.outside(lambda: greet(ADDRESS, 31001)) == "two"


@pytest.mark.extended
async def test_port_is_reusable_as_soon_as_the_previous_task_has_ended(
    here, master, agent, tmp_path
):
    for number in range(4):
        task_id = f"t{number}"
        master.run(server(task_id, tmp_path, 31000))
        await ready(agent, task_id)
        assert here.outside(lambda: greet(ADDRESS, 31000)) == task_id
        master.kill(task_id)
        await master.status(task_id, pb.TASK_KILLED)


async def test_mapping_an_unallocated_port_fails_the_task_naming_field_and_value(
    here, master, agent, tmp_path
):
    mapping = pb.NetworkInfo.PortMapping(host_port=31050, container_port=80)
    master.run(server("t", tmp_path, 31000, inside=80, port_mappings=[mapping]))
    failed = await master.status("t", pb.TASK_FAILED)
    assert failed.reason == pb.TaskStatus.REASON_CONTAINER_LAUNCH_FAILED
    assert failed.message == (
        "container.network_infos.port_mappings.host_port: 31050: is not among the ports allocated "
        "to the task: [31000-31000]"
    )


@pytest.mark.extended
async def test_next_agent_run_removes_network_leftovers_after_sigkill(
    here, master, agent, tmp_path
):
    master.run(server("web", tmp_path, 31000, labels=pb.Labels(labels=[RATE])))
    await ready(agent, "web")
    agent.process.send_signal(signal.SIGKILL)
    await agent.ended()
    # The warden kills the tasks, which removes their namespaces and devices.
    await eventually(lambda: names.veth("A1", container_id(agent)) not in device_names())
    assert names.shaper("A1", container_id(agent)) in device_names()
    async with running_agent(master, tmp_path / "again", *FLAGS) as again:
        master.run(server("next", tmp_path, 31000))
        await ready(again, "next")
        assert here.outside(lambda: greet(ADDRESS, 31000)) == "next"
        assert names.shaper("A1", container_id(agent)) not in device_names()
        assert {entry.host_port for entry in mapped_ports()} == {31000}
    assert device_names() == PLAIN


RATE = pb.Label(key="egress", value="100mbit")


@in_own_thread
def mapped_ports() -> list[Entry]:
    return Nat(names.table("A1")).ports()


def container_id(agent: AgentProcess) -> str:
    return os.path.basename(agent.sandbox("web"))  # noqa: PTH119


async def test_task_stays_reachable_during_agent_restart_and_is_recovered(here, master, tmp_path):
    flags = (*FLAGS, "--tasks-on-exit", "keep")
    first = AgentProcess(master.address, tmp_path / "agent", *flags)
    await master.registered()
    master.run(server("web", tmp_path, 31000, labels=pb.Labels(labels=[RATE])))
    assert await ready(first, "web") == "10.213.0.2"
    first.process.send_signal(signal.SIGKILL)
    await first.ended()
    assert here.outside(lambda: greet(ADDRESS, 31000)) == "web"
    async with running_agent(master, tmp_path / "agent", *flags) as second:
        # A new task gets a different address and its own port.
        master.run(server("more", tmp_path, 31001))
        assert await ready(second, "more") == "10.213.0.3"
        assert here.outside(lambda: greet(ADDRESS, 31000)) == "web"
        assert here.outside(lambda: greet(ADDRESS, 31001)) == "more"
        master.kill("web")
        killed = await master.status("web", pb.TASK_KILLED)
        (network,) = killed.container_status.network_infos
        assert network.ip_addresses[0].ip_address == "10.213.0.2"
        await eventually(lambda: {each.host_port for each in mapped_ports()} == {31001})
        second.process.send_signal(signal.SIGINT)
        await second.ended()
    assert device_names() == PLAIN


@pytest.mark.extended
async def test_agent_cleanup_removes_all_network_devices_and_port_mappings(here, master, tmp_path):
    flags = (*FLAGS, "--tasks-on-exit", "keep")
    agent = AgentProcess(master.address, tmp_path / "agent", *flags)
    await master.registered()
    master.run(server("web", tmp_path, 31000, labels=pb.Labels(labels=[RATE])))
    await ready(agent, "web")
    agent.process.send_signal(signal.SIGKILL)
    await agent.ended()
    cleaning = AgentProcess(master.address, tmp_path / "agent", *FLAGS, "--recover", "cleanup")
    assert await cleaning.ended() == 0
    assert device_names() == PLAIN
    assert mapped_ports() == []


@pytest.mark.extended
async def test_agent_without_ip_forwarding_exits_with_a_sysctl_hint(here, master, tmp_path):
    here.forward(False)
    agent = AgentProcess(master.address, tmp_path / "agent", *FLAGS)
    assert await agent.ended() != 0
    assert "sysctl -w net.ipv4.ip_forward=1" in agent.log.read_text()


@pytest.mark.extended
def test_run_command_applies_own_network_and_rlimit_options(here, tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("a", isolation="network,rlimits")
        options = ["--own-network", "--ports", "1", "--rlimit", "nofile=77"]
        done = cluster.cli("run", *options, "echo $MESOS_CONTAINER_IP $PORT0; ulimit -n")
        assert done.out == b"10.213.0.2 21000\n77\n", done
    assert device_names() == PLAIN


@pytest.mark.extended
def test_gang_member_in_its_own_network_reaches_the_leader_port(here, tmp_path):
    script = """
import os, socket, time
leader = os.environ["MESOS_PY_LEADER_HOST"], int(os.environ["MESOS_PY_LEADER_PORT"])
if os.environ["MESOS_PY_INSTANCE"] == "0":
    socket.create_server(("", leader[1])).accept()
else:
    while socket.socket().connect_ex(leader):
        time.sleep(0.05)
"""
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("a", isolation="network", hostname=ADDRESS)
        options = "--own-network", "--until-leader-exits", "-n", "2"
        done = cluster.cli("run", *options, "python3", "-c", script)
        assert done.code == 0, done
