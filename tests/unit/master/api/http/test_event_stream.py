"""The wire format of the operator API's SUBSCRIBE call."""

import asyncio
import json

import pytest

from master.api.http.responses import event_as_mesos
from master.core.state.cluster import Options
from mesos_py.http import recordio
from mesos_py.v1 import operator_pb2 as op
from tests.kit.http.raw_http import TIMEOUT_S, connected, request
from tests.kit.master.http_app import JSON, http_master

PROTOBUF = "application/x-protobuf"
SUBSCRIBE = b'{"type":"SUBSCRIBE"}'


@pytest.fixture
async def master():
    async with http_master() as made:
        yield made


class Watcher:
    """A subscribed client."""

    def __init__(self, client):
        self.client = client
        self.head = None

    async def subscribe(self, body=SUBSCRIBE, headers=JSON):
        await self.client.send(request("POST", "/api/v1", headers, body))
        self.head = await self.client.head()
        return self.head

    async def record(self):
        """Return the next record, which is exactly one chunk."""
        chunk = await self.client.chunk()
        [record] = recordio.Reader().feed(chunk)
        return record

    async def event(self):
        return json.loads(await self.record())


async def test_operator_api_subscriber_gets_a_state_snapshot_and_then_events(master):
    master.world.agent("host1")
    async with connected(master.server.port) as client:
        watcher = Watcher(client)
        head = await watcher.subscribe()
        assert (head.status, head.headers["content-type"]) == (200, "application/json")
        assert head.headers["transfer-encoding"] == "chunked"
        assert "mesos-stream-id" not in head.headers
        first = await watcher.event()
        assert first["type"] == "SUBSCRIBED"
        assert first["subscribed"]["heartbeat_interval_seconds"] == Options().heartbeat_s == 15.0
        [agent] = first["subscribed"]["get_state"]["get_agents"]["agents"]
        assert agent["agent_info"]["hostname"] == "host1"
        assert await watcher.event() == {"type": "HEARTBEAT"}
        framework = master.world.framework("it")
        added = await watcher.event()
        assert added["type"] == "FRAMEWORK_ADDED"
        assert added["framework_added"]["framework"]["framework_info"]["name"] == "it"
        framework.start("t1")
        task = await watcher.event()
        assert (task["type"], task["task_added"]["task"]["name"]) == ("TASK_ADDED", "t1")
        # A master that loses leadership ends the stream.
        master.operator.end()
        assert await client.chunk() == b""
    assert master.world.cluster.observer is None


def test_framework_updated_event_has_all_timestamps_and_no_offers_or_resources():
    """Match Mesos, whose list responses do the opposite."""
    event = op.Event(type=op.Event.FRAMEWORK_UPDATED)
    reported = event.framework_updated.framework
    reported.registered_time.nanoseconds = 5
    reported.offers.add()
    reported.inverse_offers.add()
    reported.allocated_resources.add(name="cpus")
    reported.offered_resources.add(name="cpus")
    event_as_mesos(event)
    event_as_mesos(event)
    moments = {"registered_time", "reregistered_time", "unregistered_time"}
    assert {field.name for field, _ in reported.ListFields()} == moments


async def test_event_stream_is_available_in_protobuf(master):
    async with connected(master.server.port) as client:
        watcher = Watcher(client)
        call = op.Call(type=op.Call.SUBSCRIBE).SerializeToString()
        head = await watcher.subscribe(call, {"Content-Type": PROTOBUF, "Accept": PROTOBUF})
        assert (head.status, head.headers["content-type"]) == (200, PROTOBUF)
        first = op.Event.FromString(await watcher.record())
        assert first.type == op.Event.SUBSCRIBED
        assert first.subscribed.heartbeat_interval_seconds == 15.0
        assert op.Event.FromString(await watcher.record()).type == op.Event.HEARTBEAT
        master.world.agent("host1")
        added = op.Event.FromString(await watcher.record())
        assert added.agent_added.agent.agent_info.hostname == "host1"


async def test_event_stream_stops_observing_the_cluster_when_the_last_subscriber_disconnects(
    master,
):
    async with connected(master.server.port) as client:
        watcher = Watcher(client)
        await watcher.subscribe()
        await watcher.event()
        assert len(master.operator.events) == 1
    async with asyncio.timeout(TIMEOUT_S):
        while len(master.operator.events):
            # Each request gives the server a chance to notice the disconnect.
            await master.call("GET_HEALTH")
    assert master.world.cluster.observer is None


@pytest.mark.parametrize(
    ("headers", "status"),
    [({**JSON, "Accept": "text/html"}, 406), ({"Content-Type": "application/recordio"}, 415)],
)
async def test_subscribe_with_unsupported_media_types_gets_406_or_415(master, headers, status):
    head, _ = await master.ask("/api/v1", SUBSCRIBE, headers)
    assert head.status == status
    assert not len(master.operator.events)
