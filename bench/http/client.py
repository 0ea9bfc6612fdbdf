"""A minimal HTTP/1.1 scheduler client: one event stream and a connection pool for calls.

It avoids HTTP libraries because the load generator shares its CPUs with the master. As in a typical
pool, each connection has at most one request in flight.
"""

from __future__ import annotations

import asyncio
import re
from collections import deque
from collections.abc import Callable
from typing import Final

from bench.processes import BenchFailed
from mesos_py.base.address import Address
from mesos_py.http.recordio import Reader

PATH: Final = "/api/v1/scheduler"
STREAM_ID: Final = "Mesos-Stream-Id"
# Number of pooled connections per scheduler.
POOL_SIZE: Final = 8
_STREAM_ENDED: Final = "the event stream has ended"
_END: Final = b"\r\n\r\n"
_STATUS: Final = re.compile(rb"HTTP/1\.[01] ([0-9]{3})")
_LENGTH: Final = re.compile(rb"\r\ncontent-length: *([0-9]+)", re.IGNORECASE)
_STREAM_ID: Final = re.compile(rb"\r\nmesos-stream-id: *([^\r]+)", re.IGNORECASE)


def request_head(method: str, host: Address, path: str, *headers: str) -> bytes:
    """Encode the request line and headers, without the terminating blank line."""
    return "\r\n".join((f"{method} {path} HTTP/1.1", f"Host: {host}", *headers, "")).encode()


class ChunkDecoder:
    """An incremental decoder for chunked transfer encoding."""

    def __init__(self) -> None:
        self._buffer = b""
        # True once the final chunk has arrived.
        self.ended = False

    def feed(self, data: bytes) -> list[bytes]:
        if self._buffer:
            data = self._buffer + data
        at, chunks = 0, []
        while (end := data.find(b"\r\n", at)) >= 0:
            size = int(data[at:end], 16)
            if len(data) < end + 2 + size + 2:
                break
            at = end + 2 + size + 2
            if size:
                chunks.append(data[end + 2 : at - 2])
            else:
                self.ended = True
        self._buffer = data[at:]
        return chunks


class EventStream(asyncio.Protocol):
    """A connection that sends one request and passes each response record to a callback."""

    def __init__(self, request: bytes, received: Callable[[bytes], None]) -> None:
        self._request = request
        self._received = received
        self._head = b""
        self._chunks = ChunkDecoder()
        self._records = Reader()
        self._transport: asyncio.Transport | None = None
        # Set when the response headers arrive or the connection fails.
        self.opened = asyncio.Event()
        self.stream_id = ""
        # The reason the stream ended; empty while it is open.
        self.failed = ""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        transport.write(self._request)

    def data_received(self, data: bytes) -> None:
        if not self.stream_id:
            self._head += data
            headers, matched, data = self._head.partition(_END)
            if not matched:
                return
            named = _STREAM_ID.search(headers)
            if named is None:
                self.failed = f"SUBSCRIBE: {self._head[:300].decode(errors='replace')}"
                self.close()
                return
            self.stream_id = named[1].decode()
            self.opened.set()
        for chunk in self._chunks.feed(data):
            for record in self._records.feed(chunk):
                self._received(record)
        if self._chunks.ended:
            self.failed = self.failed or _STREAM_ENDED

    def connection_lost(self, exc: Exception | None) -> None:
        self.failed = self.failed or _STREAM_ENDED
        self.opened.set()

    def close(self) -> None:
        if self._transport is not None:
            self._transport.abort()


class PooledConnection(asyncio.Protocol):
    """One pooled connection for scheduler calls."""

    def __init__(self, pool: ConnectionPool) -> None:
        self._pool = pool
        self._buffer = b""
        self.transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        end = self._buffer.find(_END)
        if end < 0:
            return
        length = _LENGTH.search(self._buffer, 0, end + 2)
        size = int(length[1]) if length is not None else 0
        if len(self._buffer) < end + len(_END) + size:
            return
        response, self._buffer = self._buffer, b""
        self._pool.on_response(self, response)


class ConnectionPool:
    """A pool that sends calls in order as its connections become free."""

    def __init__(self, host: Address, media: str, stream_id: str) -> None:
        self._host = host
        named = (f"Content-Type: {media}", f"{STREAM_ID}: {stream_id}")
        self._head = request_head("POST", host, PATH, *named) + b"Content-Length: "
        self._free: list[PooledConnection] = []
        self._all: list[PooledConnection] = []
        self._waiting: deque[bytes] = deque()
        self.sent = 0
        # Responses with a status other than 200 or 202.
        self.refused: list[str] = []

    async def connect(self) -> None:
        loop = asyncio.get_running_loop()
        for _ in range(POOL_SIZE):
            host, port = self._host.host, self._host.port
            _, connection = await loop.create_connection(lambda: PooledConnection(self), host, port)
            self._all.append(connection)
        self._free = list(self._all)

    def send(self, body: bytes) -> None:
        request = self._head + b"%d\r\n\r\n" % len(body) + body
        if self._free:
            self._send(self._free.pop(), request)
        else:
            self._waiting.append(request)

    def on_response(self, connection: PooledConnection, response: bytes) -> None:
        status = _STATUS.match(response)
        if status is None or status[1] not in (b"200", b"202"):
            self.refused.append(response[:300].decode(errors="replace"))
        if self._waiting:
            self._send(connection, self._waiting.popleft())
        else:
            self._free.append(connection)

    def close(self) -> None:
        for connection in self._all:
            if connection.transport is not None:
                connection.transport.abort()

    def _send(self, connection: PooledConnection, request: bytes) -> None:
        if connection.transport is None or connection.transport.is_closing():
            raise BenchFailed("a pooled HTTP connection was closed")
        self.sent += 1
        connection.transport.write(request)
