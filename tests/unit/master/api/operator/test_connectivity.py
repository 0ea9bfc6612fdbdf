"""How the leader has agents connect to each other, with fake agents on loopback."""

import asyncio
import contextlib

import pytest

from master.api.operator import connectivity
from master.api.operator.agent_client import AgentChannels
from mesos_py.errors import Refused
from mesos_py.transport import rpc
from mesos_py.v1 import connectivity_pb2_grpc as services
from mesos_py.v1.connectivity_pb2 import Attempt, Host
from tests.kit.master.core import FakeAgent, World


class Peer(services.AgentConnectivityServicer):
    """An agent that reports success without connecting."""

    def __init__(self, network_id, **fields):
        self.host = Host(network_id=network_id, ephemeral_port=40000, **fields)
        self.closed = asyncio.Event()

    async def Listen(self, request, context):
        try:
            yield self.host
            await asyncio.Event().wait()
        finally:
            self.closed.set()

    async def TryConnections(self, request, context):
        return request


async def check(**peers):
    """Run the check, and wait until all ports are closed. A peer of None is an older agent."""
    world = World()
    async with contextlib.AsyncExitStack() as stack:
        for name, peer in peers.items():
            server = rpc.new_server()
            if peer is not None:
                services.add_AgentConnectivityServicer_to_server(peer, server)
            agent = FakeAgent(world, name, "cpus:1;mem:512", {})
            agent.info.ip, agent.info.port = "127.0.0.1", rpc.bind(server, "127.0.0.1", 0)
            await server.start()
            stack.push_async_callback(server.stop, None)
            agent.register()
        report = await connectivity.check(world.core.cluster, AgentChannels())
        for peer in filter(None, peers.values()):
            await peer.closed.wait()
    return report


def pairs(report, purpose):
    names = {each.agent_id: each.name for each in report.hosts}
    return {(a.source, names[a.agent_id]) for a in report.attempts if a.purpose == purpose}


async def test_twenty_hosts_connect_in_both_directions():
    peers = {f"gpu{n}": Peer(str(n)) for n in range(20)}
    report = await check(**peers)
    assert pairs(report, Attempt.EPHEMERAL_PORT) == {(a, b) for a in peers for b in peers if a != b}


async def test_agents_on_one_host_do_not_connect_to_each_other():
    assert not pairs(await check(a=Peer("1"), b=Peer("1")), Attempt.EPHEMERAL_PORT)


async def test_address_of_nccl_is_tested_only_between_hosts_with_gpus():
    gpus = {name: Peer(name, nccl_address="192.0.2.1") for name in "ab"}
    assert pairs(await check(**gpus, c=Peer("c")), Attempt.NCCL_ADDRESS) == {("a", "b"), ("b", "a")}


async def test_older_agent_is_reported_and_the_others_are_tested():
    report = await check(a=Peer("1"), b=Peer("2"), old=None)
    assert [each.error for each in report.hosts] == ["", "", "its release does not have this check"]
    assert pairs(report, Attempt.EPHEMERAL_PORT) == {("a", "b"), ("b", "a")}


async def test_too_many_agents_are_refused(monkeypatch):
    monkeypatch.setattr(connectivity, "MAX_AGENTS", 1)
    with pytest.raises(Refused, match="limited to 1 agents"):
        await check(a=None, b=None)
