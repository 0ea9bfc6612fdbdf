"""An in-process master, with raw HTTP schedulers and simulated agents.

::

    async with serving() as master, master.client() as client:
        agent = master.agent("a")
        async with client.subscribed() as stream:
            offers = await stream.event("OFFERS")
            ...

Events and calls are JSON objects, whichever media type is used on the wire.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import uuid
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Self

from master.api.runtime.link import Link
from master.app import MasterDaemon
from master.flags import MasterFlags
from master.term import Term
from mesos_py.http import binary, jsonpb
from mesos_py.http.media import Media
from mesos_py.http.recordio import Reader
from mesos_py.http.server import HttpServer
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from mesos_py.version import VERSION
from tests.kit.http.raw_http import TIMEOUT_S, Connection, Head, connected, request

PATH = "/api/v1/scheduler"
INFO = {"user": "nobody", "name": "f"}
ACall = agent_pb2.Call


class HttpMaster:
    """An in-process master. Use it only from its own event loop."""

    def __init__(self, daemon: MasterDaemon) -> None:
        self.daemon = daemon
        # The links of simulated agents, which never close by themselves.
        self.agent_links: list[Link] = []

    @property
    def port(self) -> int:
        return self.daemon.http_port

    @property
    def server(self) -> HttpServer:
        http_server = self.daemon.http
        assert http_server is not None
        return http_server.server

    @property
    def term(self) -> Term:
        leadership = self.daemon._leadership
        assert leadership is not None
        assert leadership.term is not None
        return leadership.term

    def agent(self, hostname: str, resources: str = "cpus:4;mem:4096") -> SimulatedAgent:
        """Register a simulated agent."""
        return SimulatedAgent(self, hostname, resources).register()

    async def gone(self) -> None:
        """Wait until the master has noticed that every stream is closed."""
        async with asyncio.timeout(TIMEOUT_S):
            await self.term.links.wait_closed()

    @contextlib.asynccontextmanager
    async def client(self, media: Media = Media.JSON, **headers: str) -> AsyncIterator[Client]:
        """Create a scheduler client with a connection for its calls."""
        async with connected(self.port) as connection:
            yield Client(self.port, connection, media, headers)


@contextlib.asynccontextmanager
async def serving(**flags: Any) -> AsyncIterator[HttpMaster]:
    """Start a leading master without offer timeouts or periodic heartbeats."""
    own = {"port": 0, "http_port": 0, "offer_timeout_s": 0.0, "heartbeat_s": 1000.0}
    daemon = MasterDaemon(MasterFlags(**{**own, **flags}))
    await daemon.start()
    master = HttpMaster(daemon)
    try:
        yield master
    finally:
        for link in master.agent_links:
            master.term.links.forget(link)
        await daemon.stop()


class SimulatedAgent:
    """An agent that calls the master directly, without a real stream."""

    def __init__(self, master: HttpMaster, hostname: str, resources: str) -> None:
        self.master = master
        self.info = pb.AgentInfo(
            hostname=hostname,
            ip="127.0.0.1",
            port=10_000,
            resources=Resources.parse(resources).to_proto(),
        )
        self.link: Link | None = None

    @property
    def id(self) -> str:
        return self.info.id.value

    def register(self) -> Self:
        self.link = self.master.term.links.open(self.info.hostname, lambda: None)
        self.master.agent_links.append(self.link)
        capability = pb.AgentInfo.Capability(type=pb.AgentInfo.Capability.AGENT_DRAINING)
        asked = ACall.Register(
            agent_info=self.info,
            version=VERSION,
            protocol_version=1,
            capabilities=[capability],
        )
        self._send(ACall(type=ACall.REGISTER, register=asked))
        (registered,) = self.take(agent_pb2.Event.REGISTERED)
        self.info.id.CopyFrom(registered.registered.agent_id)
        return self

    def _send(self, call: ACall) -> None:
        assert self.link is not None
        assert self.master.term.streams.agents.handle_call(self.link.number, call)
        self.master.term.shell.rearm()

    def take(self, kind: int) -> list[agent_pb2.Event]:
        """Return the events of this type that the master sent since the last call."""
        assert self.link is not None
        events = agent_pb2.Events.FromString(b"".join(self.link.queue.take())).events
        return [event for event in events if event.type == kind]

    def disconnect(self) -> None:
        assert self.link is not None
        self.master.term.streams.agents.disconnect(self.link, self.master.term.shell.rearm)

    def report(self, framework_id: str, task_id: str, state: int, **fields: Any) -> bytes:
        """Send a status update and return its UUID."""
        status = pb.TaskStatus(
            task_id=pb.TaskID(value=task_id),
            agent_id=self.info.id,
            state=state,  # type: ignore[arg-type]
            source=pb.TaskStatus.SOURCE_AGENT,
            uuid=uuid.uuid4().bytes,
            timestamp=1.5,
            **fields,
        )
        update = ACall.Update(
            framework_id=pb.FrameworkID(value=framework_id),
            status=status,
            latest_state=status.state,
        )
        self._send(ACall(type=ACall.UPDATE, update=update))
        return status.uuid


@dataclass
class Stream:
    """The events of one subscription."""

    connection: Connection
    head: Head
    media: Media
    framework_id: str = ""
    # Events that were received but not consumed yet.
    kept: list[dict[str, Any]] = field(default_factory=list)

    @property
    def id(self) -> str:
        return self.head.headers["mesos-stream-id"]

    async def next(self) -> dict[str, Any] | None:
        """Return the next event, or None if the stream has ended."""
        if self.kept:
            return self.kept.pop(0)
        chunk = await self.connection.chunk()
        if not chunk:
            return None
        # One record per chunk.
        (record,) = Reader().feed(chunk)
        return self._event(record)

    async def event(self, kind: str) -> dict[str, Any]:
        """Return the next event of this type, skipping others."""
        while (event := await self.next()) is not None:
            if event["type"] == kind:
                return event
        raise AssertionError(f"the stream has ended without {kind}")

    def _event(self, record: bytes) -> dict[str, Any]:
        event: dict[str, Any]
        if self.media is Media.JSON:
            assert b"\n" not in record
            assert record.isascii()
            event = json.loads(record)
        else:
            # Check that no field required by proto2 is missing.
            event = jsonpb.as_object(binary.loads(sched.Event, record), ours=True)
        return event


class Client:
    """An HTTP scheduler client."""

    def __init__(
        self, port: int, connection: Connection, media: Media, headers: Mapping[str, str]
    ) -> None:
        self.port, self.connection, self.media = port, connection, media
        self.headers = dict(headers)

    def body(self, call: Mapping[str, Any]) -> bytes:
        data = json.dumps(call).encode()
        if self.media is Media.JSON:
            return data
        return binary.dumps(jsonpb.loads(sched.Call, data))

    def head(self, **more: str | None) -> dict[str, str]:
        """Return the request headers. A value of None omits the header."""
        given: dict[str, str | None] = {
            "Content-Type": self.media.value,
            "Accept": self.media.value,
            **self.headers,
        }
        given.update({name.replace("_", "-"): value for name, value in more.items()})
        return {name: value for name, value in given.items() if value is not None}

    @contextlib.asynccontextmanager
    async def subscribed(
        self, headers: Mapping[str, str | None] | None = None, **info: Any
    ) -> AsyncIterator[Stream]:
        """Subscribe and yield the stream after its response head has arrived."""
        framework_info = {**INFO, **info}
        call: dict[str, Any] = {"type": "SUBSCRIBE"}
        call["subscribe"] = {"framework_info": framework_info}
        if "id" in framework_info:
            call["framework_id"] = framework_info["id"]
        async with self.subscribed_by(call, headers) as stream:
            yield stream

    @contextlib.asynccontextmanager
    async def subscribed_by(
        self, call: Mapping[str, Any], headers: Mapping[str, str | None] | None = None
    ) -> AsyncIterator[Stream]:
        async with connected(self.port) as connection:
            head = self.head(**(headers or {}))
            await connection.send(request("POST", PATH, head, self.body(call)))
            response = await connection.head()
            assert response.status == 200, await connection.body(response)
            accept = Media(response.headers["content-type"])
            yield Stream(connection, response, accept)

    async def ask(
        self, call: Mapping[str, Any], method: str = "POST", path: str = PATH, **headers: str | None
    ) -> tuple[Head, bytes]:
        """Send a call on the connection for calls."""
        return await self.connection.ask(method, path, self.head(**headers), self.body(call))

    async def call(self, stream: Stream, kind: str, **parts: Any) -> tuple[int, bytes]:
        """Send a call for a subscribed framework and return the status and body."""
        call: dict[str, Any] = {"type": kind, **parts}
        if stream.framework_id:
            call["framework_id"] = {"value": stream.framework_id}
        head, body = await self.ask(call, Mesos_Stream_Id=stream.id)
        return head.status, body


async def welcomed(stream: Stream) -> Stream:
    """Read SUBSCRIBED and the first heartbeat, and store the framework ID in the stream."""
    event = await stream.next()
    assert event is not None
    assert event["type"] == "SUBSCRIBED", event
    stream.framework_id = event["subscribed"]["framework_id"]["value"]
    assert (await stream.next()) == {"type": "HEARTBEAT"}
    return stream


async def offered(stream: Stream) -> dict[str, Any]:
    """Return the first offer of the next OFFERS event."""
    event = await stream.event("OFFERS")
    offer: dict[str, Any] = event["offers"]["offers"][0]
    return offer


async def status_of(stream: Stream) -> dict[str, Any]:
    """Return the status of the next UPDATE event."""
    status: dict[str, Any] = (await stream.event("UPDATE"))["update"]["status"]
    return status
