"""Who gets a relay ticket, where the ticket leads, and when its stream ends."""

import asyncio
import contextlib
import os
import socket
from unittest.mock import Mock

import psutil
import pytest

from master.relay import access, service
from master.relay.flags import RelayFlags, stream_limit
from master.relay.service import RelayService
from mesos_py.errors import Conflict, Forbidden, InvalidValue, NotFound, Unavailable
from mesos_py.host.socket_owners import peer_uid
from mesos_py.resources import Resources
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller
from mesos_py.v1.transfer_pb2 import RelayRequest
from tests.kit.agent.fake_master import eventually
from tests.kit.denials import caller_without, deny

pytestmark = pytest.mark.long

EXEC = Action.LAUNCH_NESTED_CONTAINER_SESSIONS_UNDER_PARENT_WITH_USER


class Rig:
    """A relay with a limit of two streams, and a socket in place of the agent."""

    def __init__(self, scene, stack):
        self.scene, self.stack, self.loop = scene, stack, asyncio.get_running_loop()
        self.relay = RelayService(scene.guard, 2, scene.master.server.adopt)
        stack.push_async_callback(self.relay.close)
        self.front, self.agent = (
            stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in "ab"
        )
        self.agent.setblocking(False)
        info = scene.cluster.agents[scene.agent.id].info
        info.ip, info.http_port = self.agent.getsockname()
        scene.cluster.agents[scene.agent.id].set_info(info)

    def ticket(self, task="live-task", host="192.0.2.7"):
        caller = Caller(self.scene.guard.policy, peer=f"{host}:1234")
        return self.relay.issue(self.scene.cluster, RelayRequest(task_id=task), caller).preamble

    def has_room(self):
        with contextlib.suppress(Unavailable):
            return self.ticket()

    def present(self, preamble):
        client = self.stack.enter_context(socket.create_connection(self.front.getsockname()))
        client.sendall(preamble)
        client.setblocking(False)
        accepted, _ = self.front.accept()
        accepted.recv(1, socket.MSG_PEEK)
        assert self.relay.take(accepted)
        return client

    async def open(self, preamble=None):
        client = self.present(preamble or self.ticket())
        assert await self.loop.sock_recv(client, 1) == b"\n"
        return client, self.stack.enter_context((await self.loop.sock_accept(self.agent))[0])

    async def read_all(self, connection):
        data = bytearray()
        async with asyncio.timeout(60):
            while piece := await self.loop.sock_recv(connection, 1 << 20):
                data += piece
        return data


@pytest.fixture
async def rig(scene):
    async with contextlib.AsyncExitStack() as stack:
        yield Rig(scene, stack)


async def test_ticket_needs_the_permission_of_exec_and_hides_foreign_tasks(rig):
    deny(rig.scene.guard, EXEC, on=["nobody"])
    with pytest.raises(Forbidden, match=EXEC):
        rig.ticket()
    deny(rig.scene.guard, EXEC, Action.VIEW_TASKS, on=["nobody"])
    with pytest.raises(NotFound):
        rig.ticket()
    deny(rig.scene.guard, EXEC, on=["bob"])
    assert rig.ticket()


async def test_relay_leads_only_to_the_agent_or_an_allocated_port_of_a_live_task(scene):
    def ports(**fields):
        found = access.authorize(scene.cluster, RelayRequest(**fields), caller_without())
        return {each.port for each in found}

    task = scene.cluster.frameworks[scene.framework.id].tasks["live-task"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(task, "resources", Resources.parse("ports:[31000-31001]"))
        assert ports(task_id="live-task", port=31001) == {31001}
        for port in (22, 30999, 31002, 31000 + 2**16):
            with pytest.raises(InvalidValue, match="is not allocated"):
                ports(task_id="live-task", port=port)
    with pytest.raises(InvalidValue, match="task_id"):
        ports(port=22)
    with pytest.raises(Conflict, match="terminated"):
        ports(task_id="done-task")


async def test_relay_leads_to_a_named_agent_only_while_the_caller_may_read_metrics(rig):
    scene, caller = rig.scene, Caller(rig.scene.guard.policy, peer="192.0.2.7:1234")
    request = RelayRequest(agent_id=scene.agent.id)
    client, _ = await rig.open(rig.relay.issue(scene.cluster, request, caller).preamble)
    with pytest.raises(InvalidValue, match="agent_id"):
        access.authorize(scene.cluster, RelayRequest(agent_id=scene.agent.id, port=22), caller)
    with pytest.raises(Unavailable, match="not connected"):
        access.authorize(scene.cluster, RelayRequest(agent_id="192.0.2.9"), caller)
    deny(scene.guard, Action.GET_ENDPOINTS)
    with pytest.raises(Forbidden):
        caller.recheck()
    assert await rig.read_all(client) == b""
    with pytest.raises(Forbidden):
        access.authorize(scene.cluster, request, caller_without(Action.GET_ENDPOINTS))


async def test_stream_carries_a_reply_after_the_client_has_finished_sending(rig):
    client, server = await rig.open()
    for source, target in ((client, server), (server, client)):
        reading = asyncio.create_task(rig.read_all(target))
        await rig.loop.sock_sendall(source, data := os.urandom(3_000_000))
        source.shutdown(socket.SHUT_WR)
        assert await reading == data


async def test_ticket_works_once_and_expires(rig, monkeypatch):
    await rig.open(used := rig.ticket())
    monkeypatch.setattr(service, "TICKET_S", 0)
    expired = rig.ticket()
    await eventually(rig.has_room)
    for preamble in (used, expired, b"RELAY x"):
        assert b"unknown, used or expired" in await rig.read_all(rig.present(preamble))
    assert rig.scene.guard.failed_logins == 3


async def test_limit_applies_to_each_user_until_a_stream_ends(rig):
    ends, _ = await rig.open(), await rig.open()
    with pytest.raises(Unavailable, match="already has 2 relayed streams"):
        rig.ticket()
    assert rig.ticket(host="192.0.2.8")
    for each in ends:
        each.close()
    await eventually(rig.has_room)


async def test_withdrawn_permission_ends_streams_and_tickets(rig):
    ends, unused = await rig.open(), rig.ticket()
    deny(rig.scene.guard, EXEC, on=["nobody"])
    assert b"unknown" in await rig.loop.sock_recv(rig.present(unused), 100)
    assert [await rig.read_all(each) for each in ends] == [b"", b""]


async def test_stalled_reader_blocks_only_its_own_writer(rig):
    (_, flooder), (client, server), sent = await rig.open(), await rig.open(), 0
    for _ in range(300):
        with contextlib.suppress(BlockingIOError):
            sent += flooder.send(bytes(1 << 20))
        client.send(b"x")
        assert await rig.loop.sock_recv(server, 1) == b"x"
    assert sent < 20 << 20


async def test_relay_process_is_replaced_after_a_crash(rig):
    (client, _), _ = await rig.open(), await rig.open()
    (child,) = (e for e in psutil.Process().children() if "master.relay.process" in e.cmdline())
    child.kill()
    assert await rig.read_all(client) == b""
    await eventually(rig.has_room)
    await rig.open()


async def test_unreachable_agent_is_reported_and_costs_no_stream(rig):
    rig.agent.close()
    for _ in range(3):
        assert b"Connection refused" in await rig.read_all(rig.present(rig.ticket()))


async def test_relay_of_a_master_with_tls_drops_plaintext(rig, monkeypatch):
    monkeypatch.setattr(rig.scene.guard, "tls", Mock())
    for first, passed in ((b"GET /", b""), (b"\x16\x03", b"\x16\x03")):
        client, server = await rig.open()
        client.send(first)
        assert await rig.loop.sock_recv(server, 100) == passed


@pytest.mark.needs("root")
async def test_relayed_connection_does_not_pass_for_a_local_one_of_root(rig):
    _, server = await rig.open()
    assert peer_uid(server.getpeername(), server.getsockname()) not in (0, None)


async def test_ticket_without_a_task_leads_to_the_http_server(rig):
    client = rig.present(rig.ticket(task="") + b"GET /version HTTP/1.0\r\n\r\n")
    assert (await rig.read_all(client)).startswith(b"\nHTTP/1.0 200")


def test_relay_flag_is_refused_where_it_cannot_apply():
    assert stream_limit(RelayFlags(), "grpc") == 0
    with pytest.raises(InvalidValue, match="requires --front lean"):
        stream_limit(RelayFlags(relay_streams=5), "grpc")
