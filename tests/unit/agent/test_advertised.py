"""The agent's check of its advertised address. All traffic stays on loopback."""

import asyncio
import socket

import pytest

from agent.advertised import Listening, problems
from mesos_py.transport import rpc
from mesos_py.v1 import agent_operator_pb2, agent_operator_pb2_grpc
from mesos_py.v1 import types_pb2 as pb

LOOPBACK = "127.0.0.1"
# Only compared with the host's interfaces, never contacted.
REMOTE = "203.0.113.77"


@pytest.fixture
def closed_port():
    with socket.socket() as bound:
        bound.bind((LOOPBACK, 0))
        yield bound.getsockname()[1]


async def check(bound_ip=LOOPBACK, master=LOOPBACK, **advertised):
    fields = {"hostname": "a", "ip": LOOPBACK, "port": 1, "http_port": 2, **advertised}
    return await problems(pb.AgentInfo(**fields), Listening(bound_ip, 1, 2), master)


async def test_advertising_the_bound_address_reports_no_problem():
    assert await check() == []
    assert await check("0.0.0.0") == []


@pytest.mark.parametrize("field", ["port", "http_port"])
async def test_advertising_a_closed_port_reports_a_problem(field, closed_port):
    (problem,) = await check(**{field: closed_port})
    assert problem.endswith(f":{closed_port}; check --advertise-{field.replace('_', '-')}")


async def test_advertising_an_ip_that_the_agent_does_not_listen_on_reports_a_problem(closed_port):
    (problem,) = await check("127.0.0.2", port=closed_port)
    assert problem.endswith("check --advertise-ip")


async def test_advertising_another_hosts_address_reports_a_problem():
    (problem,) = await check(ip=REMOTE)
    assert "is not on this host" in problem


async def test_advertising_loopback_to_a_remote_master_reports_a_problem():
    (problem,) = await check(master=REMOTE)
    assert problem.endswith("set --ip")


async def test_advertising_an_unresolvable_hostname_reports_a_problem(monkeypatch):
    async def fail(*_, **__):
        raise socket.gaierror

    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", fail)
    (problem,) = await check("0.0.0.0", ip=None)
    assert problem.startswith("a:1 does not resolve")


@pytest.mark.parametrize(("hostname", "count"), [("a", 0), ("other", 1)])
async def test_advertising_a_port_forwarded_to_another_agent_reports_a_problem(hostname, count):
    class Agent(agent_operator_pb2_grpc.AgentOperatorServiceServicer):
        async def Execute(self, request, context):
            response = agent_operator_pb2.Response()
            response.get_agent.agent_info.CopyFrom(pb.AgentInfo(hostname=hostname, http_port=2))
            return response

    server = rpc.new_server()
    agent_operator_pb2_grpc.add_AgentOperatorServiceServicer_to_server(Agent(), server)
    port = rpc.bind(server, LOOPBACK, 0)
    await server.start()
    try:
        assert len(await check(port=port)) == count
    finally:
        await server.stop(None)
