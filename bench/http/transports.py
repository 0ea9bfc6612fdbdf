"""Scheduler transports: HTTP with JSON, HTTP with protobuf, and gRPC.

Calls and events are dicts in the v1 JSON format. Events decoded from protobuf contain only the
fields that the benchmark reads.
"""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import Callable, Sequence
from typing import Any, Final, Protocol

from bench.http.client import PATH, ConnectionPool, EventStream, request_head
from bench.kit.http2 import Connection, connect
from bench.kit.peers import Framework
from bench.processes import BenchFailed
from mesos_py.base.address import Address
from mesos_py.http import jsonpb
from mesos_py.http.media import Media
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

type JsonObject = dict[str, Any]
# A callback that receives one raw record and its decoded events.
type EventCallback = Callable[[bytes, Sequence[JsonObject]], None]

TRANSPORTS: Final[dict[str, Media | None]] = {
    "HTTP, JSON": Media.JSON,
    "HTTP, protobuf": Media.PROTOBUF,
    "gRPC": None,
}
OPEN_TIMEOUT_S: Final = 60.0


def decode_event(record: bytes, media: Media) -> JsonObject:
    """Decode one record of an HTTP event stream."""
    if media is Media.JSON:
        results: JsonObject = json.loads(record)
        return results
    return event_to_dict(sched.Event.FromString(record))


def encode_call(call: JsonObject, media: Media | None) -> bytes:
    """Encode a call for HTTP, or for gRPC if `media` is None."""
    if media is Media.JSON:
        return json.dumps(call, separators=(",", ":")).encode()
    message = jsonpb.from_object(sched.Call, call)
    return message.SerializeToString() if media is None else media.dumps(message)


def event_to_dict(event: sched.Event) -> JsonObject:
    """Convert the event fields that the benchmark reads to a dict."""
    payload: JsonObject = {"type": sched.Event.Type.Name(event.type)}
    if event.type == sched.Event.OFFERS:
        offers = [
            {"id": {"value": each.id.value}, "agent_id": {"value": each.agent_id.value}}
            for each in event.offers.offers
        ]
        payload["offers"] = {"offers": offers}
    elif event.type == sched.Event.UPDATE:
        status = event.update.status
        shape: JsonObject = {
            "task_id": {"value": status.task_id.value},
            "agent_id": {"value": status.agent_id.value},
            "state": pb.TaskState.Name(status.state),
        }
        if status.uuid:
            shape["uuid"] = base64.b64encode(status.uuid).decode()
        payload["update"] = {"status": shape}
    elif event.type == sched.Event.SUBSCRIBED:
        framework_id = event.subscribed.framework_id.value
        payload["subscribed"] = {"framework_id": {"value": framework_id}}
    return payload


class Transport(Protocol):
    """A scheduler's open connection to the master."""

    def send(self, calls: Sequence[JsonObject]) -> None:
        """Send calls in order."""
        ...

    def error(self) -> str:
        """Return a description of the connection's failure, or "" if it is healthy."""
        ...

    def close(self) -> None: ...


class HttpTransport:
    """An HTTP event stream, with a separate request for each call."""

    def __init__(self, media: Media, stream: EventStream, pool: ConnectionPool) -> None:
        self._media = media
        self._stream = stream
        self._pool = pool

    @classmethod
    async def open(
        cls, address: Address, media: Media, first_call: bytes, received: EventCallback
    ) -> HttpTransport:
        """Open the event stream with `first_call` as the request body."""
        loop = asyncio.get_running_loop()
        named = (f"Content-Type: {media.value}", f"Accept: {media.value}")
        request = request_head("POST", address, PATH, *named, f"Content-Length: {len(first_call)}")
        request += b"\r\n" + first_call

        def record(data: bytes) -> None:
            received(data, [decode_event(data, media)])

        _, stream = await loop.create_connection(
            lambda: EventStream(request, record), address.host, address.port
        )
        async with asyncio.timeout(OPEN_TIMEOUT_S):
            await stream.opened.wait()
        if stream.failed:
            raise BenchFailed(stream.failed)
        pool = ConnectionPool(address, media.value, stream.stream_id)
        await pool.connect()
        return cls(media, stream, pool)

    def send(self, calls: Sequence[JsonObject]) -> None:
        for call in calls:
            self._pool.send(encode_call(call, self._media))

    def error(self) -> str:
        return self._stream.failed or next(iter(self._pool.refused), "")

    def close(self) -> None:
        self._stream.close()
        self._pool.close()


class GrpcTransport:
    """A bidirectional gRPC stream that sends each batch of calls as one message."""

    def __init__(self, connection: Connection, received: EventCallback) -> None:
        self._connection = connection
        self._on_events = received
        self._ended = False
        self._stream = connection.open(Framework.method, self)

    @classmethod
    async def open(
        cls, address: Address, first_call: bytes, received: EventCallback
    ) -> GrpcTransport:
        """Open the stream and send the serialized call `first_call`."""
        connection = await connect(address)
        transport = cls(connection, received)
        call = sched.Call.FromString(first_call)
        connection.send(transport._stream, sched.Calls(calls=[call]).SerializeToString())
        return transport

    def received(self, message: bytes) -> None:
        self._on_events(
            message, [event_to_dict(each) for each in sched.Events.FromString(message).events]
        )

    def ended(self) -> None:
        self._ended = True

    def send(self, calls: Sequence[JsonObject]) -> None:
        batch = sched.Calls(calls=[jsonpb.from_object(sched.Call, call) for call in calls])
        self._connection.send(self._stream, batch.SerializeToString())

    def error(self) -> str:
        return "the event stream has ended" if self._ended else ""

    def close(self) -> None:
        self._connection.close()
