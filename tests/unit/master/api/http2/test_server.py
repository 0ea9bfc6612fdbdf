"""The built-in HTTP/2 server, with grpcio clients."""

import asyncio
import contextlib
import gzip
import json
import socket
import struct

import grpc
import hpack
import psutil
import pytest

from bench.kit.http2 import request_headers
from master.api.http2 import frames, limits
from master.api.runtime import shell
from master.app import MasterDaemon
from master.flags import MasterFlags
from mesos_py.base.address import parse_address
from mesos_py.errors import InvalidValue, NotLeader, PortInUse
from mesos_py.transport import rpc
from mesos_py.v1 import (
    agent_pb2,
    agent_pb2_grpc,
    operator_pb2_grpc,
    scheduler_pb2,
    scheduler_pb2_grpc,
)
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb
from tests.kit.local import LIMIT_S
from tests.kit.master.http2 import beginning, data, headers, message

pytestmark = pytest.mark.long

CONNECT = "/mesos_py.v1.agent.AgentService/Connect"
EXECUTE = "/mesos_py.v1.operator.OperatorService/Execute"
AGENT = pb.AgentInfo(
    hostname="a",
    resources=[pb.Resource(name="cpus", type=pb.Value.SCALAR, scalar=pb.Value.Scalar(value=2))],
)


@pytest.fixture
async def master():
    flags = MasterFlags(front="lean", port=0, http_port=0, max_peer_queue_bytes=1024 * 1024)
    daemon = MasterDaemon(flags)
    await daemon.start()
    yield daemon
    await daemon.stop()


class Client:
    """A test's channel. pytest keeps a fixture's value until after the leak check, and a channel
    keeps all of gRPC's descriptors open.
    """

    def __init__(self, port):
        self.channel = rpc.open_channel(f"127.0.0.1:{port}")

    async def close(self):
        await self.channel.close()
        del self.channel


@pytest.fixture
async def client(master):
    client = Client(master.port)
    yield client
    await client.close()


def registration(**more):
    register = agent_pb2.Call.Register(agent_info=AGENT, protocol_version=1, **more)
    call = agent_pb2.Call(type=agent_pb2.Call.REGISTER, register=register)
    return agent_pb2.Calls(calls=[call])


def subscription(**more):
    info = pb.FrameworkInfo(user="nobody", name="f", role="r", **more)
    subscribe = scheduler_pb2.Call.Subscribe(framework_info=info)
    call = scheduler_pb2.Call(type=scheduler_pb2.Call.SUBSCRIBE, subscribe=subscribe)
    return scheduler_pb2.Calls(calls=[call])


async def read_to_the_end(call):
    while await call.read() is not grpc.aio.EOF:
        pass


async def read_on(call):
    while True:
        await call.read()


async def register(channel, **more):
    call = agent_pb2_grpc.AgentServiceStub(channel).Connect()
    await call.write(registration(**more))
    events = await call.read()
    assert events.events[0].type == agent_pb2.Event.REGISTERED
    assert events.epoch > 0
    return call


async def test_streaming_and_unary_calls_share_a_connection(client):
    agent = await register(client.channel)
    framework = scheduler_pb2_grpc.SchedulerServiceStub(client.channel).Subscribe()
    await framework.write(subscription())
    batch = await framework.read()
    assert batch.events[0].type == scheduler_pb2.Event.SUBSCRIBED
    # The offer may be in the same batch.
    while not any(e.type == scheduler_pb2.Event.OFFERS for e in batch.events):
        batch = await framework.read()
    stub = operator_pb2_grpc.OperatorServiceStub(client.channel)
    answer = await stub.Execute(op.Call(type=op.Call.GET_AGENTS))
    assert [each.agent_info.hostname for each in answer.get_agents.agents] == ["a"]
    agent.cancel()
    framework.cancel()


async def test_large_message_is_relayed_from_scheduler_to_agent(client):
    agent = await register(client.channel)
    framework = scheduler_pb2_grpc.SchedulerServiceStub(client.channel).Subscribe()
    await framework.write(subscription())
    while not any(e.type == scheduler_pb2.Event.OFFERS for e in (await framework.read()).events):
        pass
    stub = operator_pb2_grpc.OperatorServiceStub(client.channel)
    answer = await stub.Execute(op.Call(type=op.Call.GET_AGENTS))
    agent_id = answer.get_agents.agents[0].agent_info.id
    body = bytes(700_000)
    call = scheduler_pb2.Call(
        type=scheduler_pb2.Call.MESSAGE,
        message=scheduler_pb2.Call.Message(
            agent_id=agent_id, executor_id=pb.ExecutorID(value="e"), data=body
        ),
    )
    await framework.write(scheduler_pb2.Calls(calls=[call]))
    passed = await agent.read()
    assert passed.events[0].executor_message.data == body
    agent.cancel()
    framework.cancel()


async def test_batched_events_keep_their_order_under_flow_control(client, monkeypatch):
    monkeypatch.setattr(shell, "MIN_BATCH_STREAMS", 1)
    agent = await register(client.channel)
    framework = scheduler_pb2_grpc.SchedulerServiceStub(client.channel).Subscribe()
    await framework.write(subscription())
    offers = []
    while not offers:
        offers = [each for e in (await framework.read()).events for each in e.offers.offers]
    # Small messages bypass the queue, unless a large one is still waiting for the window.
    sizes = [1, 300_000, 2, 3, 200_000, 4, 5]
    for size in sizes:
        call = scheduler_pb2.Call(type=scheduler_pb2.Call.MESSAGE)
        call.message.agent_id.CopyFrom(offers[0].agent_id)
        call.message.executor_id.value, call.message.data = "e", bytes(size)
        await framework.write(scheduler_pb2.Calls(calls=[call]))
    received = []
    while len(received) < len(sizes):
        batch = await agent.read()
        assert batch.epoch > 0
        received += [len(event.executor_message.data) for event in batch.events]
    assert received == sizes
    agent.cancel()
    framework.cancel()


async def test_service_error_reaches_the_client_with_its_type_and_message(client):
    stub = operator_pb2_grpc.OperatorServiceStub(client.channel)
    weights = op.Call.UpdateWeights(weight_infos=[pb.WeightInfo(role="ä b%", weight=1.0)])
    call = op.Call(type=op.Call.UPDATE_WEIGHTS, update_weights=weights)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await stub.Execute(call)
    error = rpc.from_rpc_error(caught.value, "m")
    assert isinstance(error, InvalidValue)
    assert "ä b%" in str(error)


async def test_unknown_method_returns_unimplemented(client):
    call = client.channel.unary_unary("/mesos_py.v1.operator.OperatorService/Nothing")
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call(b"")
    assert caught.value.code() is grpc.StatusCode.UNIMPLEMENTED


async def test_half_closed_agent_stream_disconnects_the_agent(master, client):
    agent = await register(client.channel)
    await agent.done_writing()
    assert await agent.read() is grpc.aio.EOF
    assert await agent.code() is grpc.StatusCode.OK
    (known,) = master._leadership.shell.core.cluster.agents.values()
    assert not known.connected


async def test_unparsable_message_ends_only_its_own_stream(client):
    other = await register(client.channel)
    call = client.channel.stream_stream("/mesos_py.v1.agent.AgentService/Connect")()
    await call.write(b"\xff\xff")
    assert await call.read() is grpc.aio.EOF
    stub = operator_pb2_grpc.OperatorServiceStub(client.channel)
    answer = await stub.Execute(op.Call(type=op.Call.GET_AGENTS))
    assert answer.get_agents.agents[0].active
    other.cancel()


async def test_peer_that_reads_too_slowly_is_disconnected(master, client):
    agent = await register(client.channel)
    cluster = master._leadership.shell.core.cluster
    (known,) = cluster.agents.values()
    links = cluster.outbox
    order = agent_pb2.Event(type=agent_pb2.Event.EXECUTOR_MESSAGE)
    order.executor_message.data = bytes(600_000)
    for _ in range(3):
        links.to_agent(known.link, order)
    with pytest.raises((grpc.aio.AioRpcError, asyncio.CancelledError)):
        await read_on(agent)
    assert links.overflows == 1
    assert not known.connected


async def test_non_leader_redirects_streams_to_the_leader(master, client):
    leading = master._leader_state
    leading.end()
    leading.detected = parse_address("10.0.0.7:5050", "leader")
    call = agent_pb2_grpc.AgentServiceStub(client.channel).Connect()
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        async for _ in call:
            pass
    error = rpc.from_rpc_error(caught.value, "m")
    assert isinstance(error, NotLeader)
    assert error.leader == "10.0.0.7:5050"


async def test_stream_opened_just_before_the_leader_term_starts_is_held_and_then_served(
    master, client
):
    leading = master._leader_state
    streams, operator = leading.streams, leading.operator
    leading.end()
    call = agent_pb2_grpc.AgentServiceStub(client.channel).Connect()
    await call.write(registration())
    reading = asyncio.create_task(call.read())
    done, _ = await asyncio.wait({reading}, timeout=0.05)
    assert not done
    leading.begin(streams, operator, leading.jobs)
    assert (await reading).events[0].type == agent_pb2.Event.REGISTERED
    call.cancel()


async def test_calls_are_held_while_the_leader_lease_is_suspended_and_handled_on_resume(
    master, client
):
    certainty = master._leadership.shell.lease
    certainty.suspend()
    call = agent_pb2_grpc.AgentServiceStub(client.channel).Connect()
    await call.write(registration())
    reading = asyncio.create_task(call.read())
    done, _ = await asyncio.wait({reading}, timeout=0.05)
    assert not done
    assert not master._leadership.shell.core.cluster.agents
    certainty.resume()
    assert (await reading).events[0].type == agent_pb2.Event.REGISTERED
    call.cancel()


async def test_final_call_on_a_half_closed_stream_is_handled_when_the_leader_lease_resumes(
    master, client
):
    call = scheduler_pb2_grpc.SchedulerServiceStub(client.channel).Subscribe()
    await call.write(subscription(failover_timeout=1000.0))
    first = await call.read()
    shell = master._leadership.shell
    shell.lease.suspend()
    last = scheduler_pb2.Call(
        type=scheduler_pb2.Call.TEARDOWN,
        framework_id=first.events[0].subscribed.framework_id,
    )
    await call.write(scheduler_pb2.Calls(calls=[last]))
    await call.done_writing()
    reading = asyncio.create_task(read_to_the_end(call))
    done, _ = await asyncio.wait({reading}, timeout=0.05)
    assert not done
    shell.lease.resume()
    await reading
    assert not shell.core.cluster.frameworks


async def test_calls_on_a_stream_half_closed_before_the_leader_term_are_still_handled(
    master, client
):
    leading = master._leader_state
    streams, operator = leading.streams, leading.operator
    leading.end()
    call = agent_pb2_grpc.AgentServiceStub(client.channel).Connect()
    await call.write(registration())
    await call.done_writing()
    reading = asyncio.create_task(read_to_the_end(call))
    done, _ = await asyncio.wait({reading}, timeout=0.05)
    assert not done
    leading.begin(streams, operator, leading.jobs)
    await reading
    (known,) = streams.agents.shell.core.cluster.agents.values()
    assert not known.connected


async def test_stopping_master_ends_streams_with_unavailable_and_a_reason(master, client):
    agent = await register(client.channel)
    await master.stop()
    with pytest.raises(grpc.aio.AioRpcError, match="the master is stopping") as caught:
        await agent.read()
    assert caught.value.code() is grpc.StatusCode.UNAVAILABLE


async def test_port_in_use_error_names_the_port(master):
    other = MasterDaemon(MasterFlags(front="lean", port=master.port, http_port=0))
    with pytest.raises(PortInUse, match=str(master.port)):
        await other.start()


async def test_accepted_connections_have_tcp_nodelay(master, client):
    call = await register(client.channel)
    (accepted,) = (
        each
        for each in psutil.Process().net_connections("tcp")
        if each.laddr.port == master.port and each.raddr
    )
    with socket.fromfd(accepted.fd, accepted.family, accepted.type) as duplicate:
        assert duplicate.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
    call.cancel()


@pytest.mark.parametrize("compression", [grpc.Compression.Gzip, grpc.Compression.Deflate])
async def test_client_using_grpc_compression_can_register(client, compression):
    call = agent_pb2_grpc.AgentServiceStub(client.channel).Connect(compression=compression)
    calls = registration()
    # gRPC compresses a message only if that makes it smaller.
    calls.calls[0].register.agent_info.attributes.add(
        name="padding", type=pb.Value.TEXT, text=pb.Value.Text(value="a" * 200)
    )
    await call.write(calls)
    assert (await call.read()).events[0].type == agent_pb2.Event.REGISTERED
    call.cancel()


@contextlib.asynccontextmanager
async def raw_call(port, path, body=b"", **metadata):
    """Send a call in a single write, and yield a function that awaits a frame of some type."""
    block = request_headers("host:1", path)
    for name, value in metadata.items():
        block += frames.header(name.replace("_", "-").encode(), value.encode())
    reader, writer = await asyncio.open_connection("127.0.0.1", port)

    async def read(kind):
        while True:
            word, _, _ = frames.HEAD.unpack(await reader.readexactly(frames.HEAD_BYTES))
            payload = await reader.readexactly(word >> 8)
            if word & 0xFF == kind:
                return dict(hpack.Decoder().decode(payload)) if kind == frames.HEADERS else payload

    try:
        writer.write(beginning() + headers(1, block=block) + data(1, body))
        async with asyncio.timeout(LIMIT_S):
            yield read
    finally:
        writer.close()
        await writer.wait_closed()


async def test_registration_sent_with_its_headers_is_answered_once_the_leader_term_starts(master):
    leading = master._leader_state
    streams, operator = leading.streams, leading.operator
    leading.end()
    async with raw_call(master.port, CONNECT, message(registration().SerializeToString())) as read:
        # The acknowledgement shows that the server has processed the write.
        await read(frames.SETTINGS)
        await read(frames.SETTINGS)
        leading.begin(streams, operator, leading.jobs)
        events = agent_pb2.Events.FromString((await read(frames.DATA))[frames.PREFIX_BYTES :])
    assert events.events[0].type == agent_pb2.Event.REGISTERED


@pytest.mark.parametrize("path", [CONNECT, EXECUTE])
async def test_http2_server_enforces_call_deadlines(master, path):
    async with raw_call(master.port, path, grpc_timeout="1n") as read:
        assert (await read(frames.HEADERS))["grpc-status"] == "4"


def write_secret(path, secret):
    path.write_text(json.dumps({"credentials": [{"principal": "agent", "secret": secret}]}))


@pytest.fixture
async def guarded(tmp_path):
    credentials = tmp_path / "credentials"
    write_secret(credentials, "secret")
    flags = MasterFlags(
        port=0,
        http_port=0,
        credentials=str(credentials),
        authenticate_agents=True,
        authenticate_http_readwrite=True,
    )
    daemon = MasterDaemon(flags)
    await daemon.start()
    yield daemon
    await daemon.stop()


@pytest.mark.parametrize("path", [CONNECT, EXECUTE])
async def test_nothing_is_decompressed_before_authentication(guarded, path):
    # Decompressing this would fail with INTERNAL.
    body = gzip.compress(bytes(1000))[:-1]
    sent = struct.pack(">BI", 1, len(body)) + body
    async with raw_call(guarded.port, path, sent, grpc_encoding="gzip") as read:
        assert (await read(frames.HEADERS))["grpc-status"] == "16"
    assert guarded._guard.failed_logins == 1


async def test_a_revoked_login_ends_its_stream_with_the_reason(guarded, tmp_path):
    sent = message(registration().SerializeToString())
    login = "Basic YWdlbnQ6c2VjcmV0"
    async with raw_call(guarded.port, CONNECT, sent, authorization=login) as read:
        await read(frames.DATA)
        write_secret(tmp_path / "credentials", "another secret")
        guarded._guard.reload()
        assert (await read(frames.HEADERS))["grpc-status"] == "16"
    (known,) = guarded._leadership.shell.core.cluster.agents.values()
    assert not known.connected


async def test_redirects_to_the_leader_do_not_count_against_the_http2_reset_limit(
    master, client, monkeypatch
):
    monkeypatch.setattr(limits, "RESET_BURST", 0)
    monkeypatch.setattr(limits, "RESETS_PER_S", 0)
    master._leader_state.end()
    master._leader_state.detected = parse_address("127.0.0.1:1", "leader")
    request = op.Call(type=op.Call.GET_TASKS).SerializeToString()
    for _ in range(3):
        call = agent_pb2_grpc.AgentServiceStub(client.channel).Connect()
        assert await call.code() is grpc.StatusCode.FAILED_PRECONDITION
        call = client.channel.unary_unary(EXECUTE)(request)
        assert await call.code() is grpc.StatusCode.FAILED_PRECONDITION
