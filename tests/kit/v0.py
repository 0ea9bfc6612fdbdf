"""A fake v0 scheduler driver, and the fixtures that `tests/v0/record.py` took from the real one."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import hmac
import json
import uuid
from collections.abc import AsyncIterator
from pathlib import Path

from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import Message
from google.protobuf.unknown_fields import UnknownFieldSet

from mesos_py.http import binary
from mesos_py.http.libprocess import framing
from mesos_py.v1 import libprocess_pb2 as v0
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.http.raw_http import TIMEOUT_S

_FIXTURES = Path(__file__).parents[1] / "fixtures"
# One request per line, as the driver sent it.
RECORDING = _FIXTURES / "mesos-1.11-v0-requests.jsonl"
# The numbers of the required fields and the submessages of each type that the driver receives.
SCHEMA = _FIXTURES / "mesos-1.11-v0-required-fields.jsonl"
CALL = "mesos.scheduler.Call"
EVENT = "mesos.scheduler.Event"
INTERNAL = "mesos.internal."


def recorded_requests() -> list[bytes]:
    return [json.loads(line).encode("latin-1") for line in RECORDING.read_text().splitlines()]


@functools.cache
def schema() -> dict[str, dict]:
    return {row["type"]: row for row in map(json.loads, SCHEMA.read_text().splitlines())}


def missing_fields(message_type: str, data: bytes) -> list[str]:
    """List the required fields whose absence would make the real driver drop a message."""
    row, fields = schema()[message_type], list(UnknownFieldSet(Empty.FromString(data)))
    present = {field.field_number for field in fields}
    missing = [f"{message_type}:{each}" for each in row["required"] if each not in present]
    for field in fields:
        if inner := row["messages"].get(str(field.field_number)):
            missing += missing_fields(inner, field.data)
    return missing


def request(sender: str, message_type: str, body: bytes, receiver: str = "master") -> bytes:
    """Frame a message as the real driver does."""
    head = (
        f"POST /{receiver}/{message_type} HTTP/1.1\r\nUser-Agent: libprocess/{sender}\r\n"
        f"Libprocess-From: {sender}\r\nConnection: Keep-Alive\r\nHost: \r\n"
    ).encode()
    if not body:
        return head + b"\r\n"
    return head + b"Transfer-Encoding: chunked\r\n\r\n%x\r\n%b\r\n0\r\n\r\n" % (len(body), body)


async def response(reader: asyncio.StreamReader) -> tuple[int, str]:
    """Read the status and text of one response."""
    async with asyncio.timeout(TIMEOUT_S):
        head = await reader.readuntil(b"\r\n\r\n")
        length = head.lower().partition(b"content-length:")[2].split()[0]
        return int(head.split()[1]), (await reader.readexactly(int(length))).decode()


class FakeDriver:
    """A driver that checks every message from the master against the recorded schema."""

    def __init__(self, master_port: int, source_ip: str) -> None:
        self._master_port, self._source_ip = master_port, source_ip
        self.pid = self.framework_id = ""
        # The number of connections that the master has opened.
        self.callbacks = 0
        self.writers: list[asyncio.StreamWriter] = []
        self.tasks: list[asyncio.Task] = []
        self._received: asyncio.Queue[tuple[framing.Head, bytes]] = asyncio.Queue()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.callbacks += 1
        self.writers.append(writer)
        self.tasks.append(asyncio.current_task())
        with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
            while True:
                head = framing.parse_head(await reader.readuntil(b"\r\n\r\n"))
                self._received.put_nowait((head, await reader.readexactly(head.length)))
        writer.close()

    def disconnect(self) -> None:
        """Break the connections that the master has opened."""
        for writer in self.writers:
            writer.transport.abort()

    async def post(self, data: bytes, *, wait: bool = True) -> tuple[int, str] | None:
        """Send bytes on a new connection, and return the response if `wait` is set."""
        local = (self._source_ip, 0)
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", self._master_port, local_addr=local
        )
        with contextlib.closing(writer):
            writer.write(data)
            return await response(reader) if wait else None

    def encode(self, message: Message, sender: str = "") -> bytes:
        is_call = message.DESCRIPTOR.name == "Call"
        name = CALL if is_call else INTERNAL + message.DESCRIPTOR.name
        return request(sender or self.pid, name, binary.dumps(message))

    async def send(self, message: Message, sender: str = "") -> tuple[int, str]:
        return await self.post(self.encode(message, sender))

    def make_call(self, kind: str, **parts: object) -> sched.Call:
        return sched.Call(type=kind, framework_id={"value": self.framework_id}, **parts)

    async def call(self, kind: str, **parts: object) -> tuple[int, str]:
        return await self.send(self.make_call(kind, **parts))

    async def receive(self) -> Message:
        async with asyncio.timeout(TIMEOUT_S):
            head, body = await self._received.get()
        assert str(head.sender) == f"master@127.0.0.1:{self._master_port}"
        assert missing_fields(head.type, body) == []
        kind = sched.Event if head.type == EVENT else getattr(v0, head.type.removeprefix(INTERNAL))
        return kind.FromString(body)

    async def event(self, kind: str) -> sched.Event:
        """Return the next message other than offers, which must be an event of this type."""
        while isinstance(message := await self.receive(), v0.ResourceOffersMessage):
            pass
        assert sched.Event.Type.Name(message.type) == kind, message
        return message

    async def error(self) -> str:
        return (await self.event("ERROR")).error.message

    async def offer(self) -> pb.Offer:
        return (await self.receive()).offers[0]

    async def send_subscribe(self, *, force: bool = False, **fields: object) -> tuple[int, str]:
        info = pb.FrameworkInfo(**{"user": "nobody", "failover_timeout": 600, **fields})
        call = v0.Call(type="SUBSCRIBE", subscribe={"framework_info": info, "force": force})
        if self.framework_id:
            call.framework_id.value = call.subscribe.framework_info.id.value = self.framework_id
        return await self.send(call)

    async def subscribe(self, **fields: object) -> str:
        assert await self.send_subscribe(**fields) == (202, "")
        self.framework_id = (await self.event("SUBSCRIBED")).subscribed.framework_id.value
        return self.framework_id

    @property
    def authenticatee(self) -> str:
        return "crammd5-authenticatee(1)@" + self.pid.partition("@")[2]

    async def authenticate(self, principal: str, secret: str) -> bool:
        """Run a CRAM-MD5 exchange, and return whether it succeeded."""
        await self.send(v0.AuthenticateMessage(pid=self.pid), self.authenticatee)
        assert (await self.receive()).mechanisms == ["CRAM-MD5"]
        await self.send(v0.AuthenticationStartMessage(mechanism="CRAM-MD5"), self.authenticatee)
        digest = hmac.new(secret.encode(), (await self.receive()).data, "md5").hexdigest()
        step = v0.AuthenticationStepMessage(data=f"{principal} {digest}".encode())
        await self.send(step, self.authenticatee)
        return isinstance(await self.receive(), v0.AuthenticationCompletedMessage)


@contextlib.asynccontextmanager
async def fake_driver(
    master_port: int, framework_id: str = "", *, ip: str = "127.0.0.1", source_ip: str = ""
) -> AsyncIterator[FakeDriver]:
    """Start a driver that listens on `ip` and connects from `source_ip`, by default the same."""
    driver = FakeDriver(master_port, source_ip or ip)
    server = await asyncio.start_server(driver.serve, ip, 0)
    driver.pid = f"scheduler-{uuid.uuid4()}@{ip}:{server.sockets[0].getsockname()[1]}"
    driver.framework_id = framework_id
    try:
        yield driver
    finally:
        server.close()
        driver.disconnect()
        await asyncio.gather(*driver.tasks)
