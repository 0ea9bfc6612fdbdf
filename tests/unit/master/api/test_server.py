"""The responses of a non-leading master, and its redirects of all other calls."""

import asyncio

import grpc
import pytest

from master.api.server import LeaderState, OperatorRouter
from mesos_py.base.address import Address, MasterAddress
from mesos_py.errors import NotLeader
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb
from mesos_py.version import VERSION

Call = op.Call


class Aborted(Exception):
    def __init__(self, code, metadata):
        super().__init__(code.name)
        self.code = code
        self.metadata = dict(metadata)


class Context:
    def peer(self):
        return "peer"

    def invocation_metadata(self):
        return ()

    async def abort(self, code, details="", trailing_metadata=()):
        raise Aborted(code, trailing_metadata)


class Operator:
    """The operator service of a leader term."""

    async def Execute(self, request, context, caller):
        return op.Response(type=op.Response.DONE)

    async def ReadLog(self, request, context, caller):
        yield agent_pb2.LogChunk(data=b"x")


@pytest.fixture
def leading():
    return LeaderState()


@pytest.fixture
def front(leading):
    metrics = [pb.Metric(name="master/leading", value=0)]
    return OperatorRouter(leading, {"port": "5050"}, lambda: metrics, uploads=None)


async def ask(front, kind):
    return await front.Execute(Call(type=kind), Context())


async def test_non_leader_answers_calls_about_itself(front, leading):
    assert (await ask(front, Call.GET_HEALTH)).get_health.healthy
    assert (await ask(front, Call.GET_VERSION)).get_version.version_info.version == VERSION
    assert [f.name for f in (await ask(front, Call.GET_FLAGS)).get_flags.flags] == ["port"]
    (metric,) = (await ask(front, Call.GET_METRICS)).get_metrics.metrics
    assert metric.name == "master/leading"
    master = (await ask(front, Call.GET_MASTER)).get_master
    assert (master.leading, master.HasField("master_info")) == (False, False)
    leading.detected = Address("10.0.0.1", 5050)
    address = (await ask(front, Call.GET_MASTER)).get_master.master_info.address
    assert (address.hostname, address.port) == ("10.0.0.1", 5050)
    leading.detected = MasterAddress("10.0.0.1", 5060)
    leading.detected.http = Address("one", 5050)
    reported = (await ask(front, Call.GET_MASTER)).get_master.master_info
    assert (reported.address.hostname, reported.address.port, reported.grpc_port) == (
        "one",
        5050,
        5060,
    )


@pytest.mark.parametrize("known", [True, False])
async def test_non_leader_redirects_other_calls_to_the_leader_if_known(front, leading, known):
    leading.detected = Address("10.0.0.1", 5050) if known else None
    with pytest.raises(Aborted) as asked:
        await ask(front, Call.GET_TASKS)
    with pytest.raises(Aborted) as read:
        async for _ in front.ReadLog(agent_pb2.ReadLogRequest(), Context()):
            pass
    for caught in (asked, read):
        assert caught.value.code == grpc.StatusCode.FAILED_PRECONDITION
        assert caught.value.metadata[rpc.LEADER_KEY] == ("10.0.0.1:5050" if known else "")
    with pytest.raises(NotLeader):
        leading.require_streams()


async def test_leader_serves_calls_until_its_term_ends(front, leading):
    streams = object()
    leading.begin(streams, Operator())
    assert leading.require_streams() is streams
    assert (await ask(front, Call.GET_TASKS)).type == op.Response.DONE
    chunks = [c.data async for c in front.ReadLog(agent_pb2.ReadLogRequest(), Context())]
    assert chunks == [b"x"]
    leading.end()
    leading.end()
    with pytest.raises(Aborted):
        await ask(front, Call.GET_TASKS)


OWN, OTHER = Address("10.0.0.1", 5050), Address("10.0.0.2", 5050)


@pytest.mark.parametrize("detected", [None, OWN])
async def test_new_streams_wait_while_this_master_may_become_leader(leading, detected):
    leading.own, leading.detected = OWN, detected
    waiting = asyncio.create_task(leading.wait_for_streams())
    await asyncio.sleep(0)
    assert not waiting.done()
    streams = object()
    leading.begin(streams, Operator())
    assert await waiting is streams
    assert await leading.wait_for_streams() is streams


async def test_waiting_streams_are_redirected_once_another_master_leads(leading):
    leading.own = OWN
    waiting = asyncio.create_task(leading.wait_for_streams())
    await asyncio.sleep(0)
    leading.detected = OTHER
    with pytest.raises(NotLeader) as caught:
        await waiting
    assert caught.value.leader == str(OTHER)


async def test_waiting_streams_time_out_with_not_leader(leading, monkeypatch):
    monkeypatch.setattr("master.api.server.TERM_WAIT_S", 0.01)
    with pytest.raises(NotLeader):
        await leading.wait_for_streams()
