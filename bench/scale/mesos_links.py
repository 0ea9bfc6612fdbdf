"""Connections that carry the emulated agents and frameworks to an Apache Mesos master.

Only the transport is translated, so the same workload code runs against Mesos and mesos-py.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, Final

from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

from bench.kit.http2 import Connection, Receiver
from bench.kit.peers import World
from bench.processes import LOOPBACK, BenchFailed
from master.core.state.encoded_events import Field
from mesos_py.base.address import Address
from mesos_py.http import binary, recordio
from mesos_py.http.libprocess import framing
from mesos_py.transport.rpc import MAX_MESSAGE_BYTES
from mesos_py.v1 import agent_pb2, libprocess_pb2
from mesos_py.v1 import scheduler_pb2 as sched

_END_OF_HEAD: Final = b"\r\n\r\n"
_PACKAGE: Final = "mesos.internal."
_FIRST_FIELD: Final = Field(1)
# The rest of a RegisterSlaveMessage: the version, and the capabilities MULTI_ROLE,
# HIERARCHICAL_ROLE and RESERVATION_REFINEMENT.
_AGENT_FEATURES: Final = Field(2).of(b"1.11.0") + b"".join(
    Field(4).of(bytes((8, capability))) for capability in (1, 2, 3)
)


class _Link(Connection):
    """A `Connection` to Apache Mesos that batches its writes once per event loop iteration."""

    def __init__(self, master: Address, world: World) -> None:
        super().__init__(str(master))
        self._master = master
        self._world = world
        self._peers: list[Receiver] = []
        self._requests: list[bytes] = []
        self._tasks: list[asyncio.Task[None]] = []
        # Requests are sent on the first connection.
        self._writers: list[asyncio.StreamWriter] = []

    def open(self, method: str, receiver: Receiver) -> int:
        self._peers.append(receiver)
        return len(self._peers) - 1

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        for writer in self._writers:
            writer.transport.abort()

    async def _dial(self) -> asyncio.StreamReader:
        reader, writer = await asyncio.open_connection(self._master.host, self._master.port)
        self._writers.append(writer)
        return reader

    def _request(self, data: bytes) -> None:
        if not self._requests:
            asyncio.get_running_loop().call_soon(self._send_requests)
        self._requests.append(data)
        self.sent_messages += 1

    def _send_requests(self) -> None:
        if not self._writers[0].is_closing():
            self._writers[0].write(b"".join(self._requests))
        self._requests.clear()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        self._tasks.append(asyncio.create_task(work))
        self._tasks[-1].add_done_callback(self._report_failure)

    def _report_failure(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and task.exception() is not None:
            self._world.report_error(f"a connection to Mesos failed: {task.exception()!r}")


class AgentLink(_Link):
    """The libprocess connections, one in each direction, of a group of agents."""

    async def start(self) -> None:
        await self._dial()
        server = await asyncio.start_server(self._accept, LOOPBACK, 0)
        self._address = Address(LOOPBACK, server.sockets[0].getsockname()[1])
        self._spawn(server.serve_forever())

    def send(self, stream: int, message: bytes) -> None:
        for call in agent_pb2.Calls.FromString(message).calls:
            if call.type == agent_pb2.Call.REGISTER:
                body = _FIRST_FIELD.of(binary.dumps(call.register.agent_info)) + _AGENT_FEATURES
                self._post(stream, "master", "RegisterSlaveMessage", body)
                continue
            status = call.update.status
            update = libprocess_pb2.StatusUpdate(
                framework_id=call.update.framework_id,
                agent_id=status.agent_id,
                status=status,
                timestamp=status.timestamp,
                uuid=status.uuid,
            )
            wrapped = libprocess_pb2.StatusUpdateMessage(update=update, pid=self._pid(stream))
            self._post(stream, "master", "StatusUpdateMessage", wrapped.SerializeToString())

    def _pid(self, stream: int) -> str:
        return f"agent-{stream}@{self._address}"

    def _post(self, stream: int, actor: str, kind: str, body: bytes) -> None:
        receiver = framing.Pid(actor, self._master)
        self._request(framing.encode(self._pid(stream), receiver, _PACKAGE + kind, body))

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.append(writer)
        self._spawn(self._read_messages(reader))

    async def _read_messages(self, reader: asyncio.StreamReader) -> None:
        while True:
            head = framing.parse_head(await reader.readuntil(_END_OF_HEAD))
            self._deliver(head, await framing.read_body(reader, head.length, MAX_MESSAGE_BYTES))

    def _deliver(self, head: framing.Head, body: bytes) -> None:
        self.received_messages += 1
        stream, batch = int(head.receiver.removeprefix("agent-")), agent_pb2.Events()
        match head.type.removeprefix(_PACKAGE):
            case "PingSlaveMessage":
                self._post(stream, head.sender.name, "PongSlaveMessage", b"")
            case "SlaveRegisteredMessage":
                registered = batch.events.add(type=agent_pb2.Event.REGISTERED).registered
                registered.agent_id.MergeFromString(_fields(body)[1])
            case "RunTaskMessage":
                run, fields = batch.events.add(type=agent_pb2.Event.RUN_TASKS), _fields(body)
                run.run_tasks.framework_info.MergeFromString(fields[2])
                run.run_tasks.tasks.add().MergeFromString(fields[4])
            case "StatusUpdateAcknowledgementMessage":
                batch.events.add(type=agent_pb2.Event.ACKNOWLEDGE)
            case other:
                self._world.report_error(f"unexpected agent message: {other}")
        self._peers[stream].received(batch.SerializeToString())


class SchedulerLink(_Link):
    """One framework's connections to the v1 HTTP API: an event stream, and pipelined calls.

    Messages are encoded as protobuf.
    """

    _framework_id = ""
    _stream_header = b""

    async def start(self) -> None:
        self._spawn(self._read_responses(await self._dial()))
        self._spawn(self._read_events(await self._dial()))

    def send(self, stream: int, message: bytes) -> None:
        for call in sched.Calls.FromString(message).calls:
            if call.type == sched.Call.SUBSCRIBE:
                self._writers[1].write(self._encode(call))
            else:
                call.framework_id.value = self._framework_id
                self._request(self._encode(call))

    def _encode(self, call: sched.Call) -> bytes:
        body = binary.dumps(call)
        return (
            b"POST /api/v1/scheduler HTTP/1.1\r\nHost: master\r\n"
            b"Content-Type: application/x-protobuf\r\nAccept: application/x-protobuf\r\n"
            b"%bContent-Length: %d\r\n\r\n%b" % (self._stream_header, len(body), body)
        )

    async def _read_responses(self, reader: asyncio.StreamReader) -> None:
        while True:
            await _read_head(reader, 202)

    async def _read_events(self, reader: asyncio.StreamReader) -> None:
        for line in (await _read_head(reader, 200)).splitlines(keepends=True):
            if line.lower().startswith(b"mesos-stream-id:"):
                self._stream_header = line
        records = recordio.Reader()
        while size := int(await reader.readline(), 16):
            for record in records.feed((await reader.readexactly(size + 2))[:-2]):
                if not self._framework_id:
                    subscribed = sched.Event.FromString(record).subscribed
                    self._framework_id = subscribed.framework_id.value
                self.received_messages += 1
                self._peers[0].received(_FIRST_FIELD.of(record))
        self._peers[0].ended()


async def _read_head(reader: asyncio.StreamReader, status: int) -> bytes:
    head = await reader.readuntil(_END_OF_HEAD)
    if int(head.split()[1]) != status:
        raise BenchFailed(head.splitlines()[0].decode())
    return head


def _fields(message: bytes) -> dict[int, Any]:
    """Decode the top-level fields of a message whose schema is internal to Mesos."""
    fields: Any = UnknownFieldSet(Empty.FromString(message))
    return {field.field_number: field.data for field in fields}
