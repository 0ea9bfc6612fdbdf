"""A minimal HTTP/2 client for gRPC streams.

A grpcio channel takes about a millisecond to open and keeps two threads busy, so thousands of
them would measure the load generator instead of the master. This client implements only what the
master needs to see: framing, flow control and pings.
"""

from __future__ import annotations

import asyncio
import resource
import ssl
import struct
from collections import deque
from functools import cache
from pathlib import Path
from typing import Final, Protocol, cast

from bench.kit.tls import use_grpcio_key_exchange
from bench.processes import BenchFailed
from master.api.http2.frames import (
    ACK,
    DATA,
    DEFAULT_WINDOW,
    END_HEADERS,
    END_STREAM,
    FRAME_BYTES,
    GOAWAY,
    HEAD,
    HEAD_BYTES,
    HEADERS,
    INITIAL_WINDOW,
    MAX_WINDOW,
    MESSAGE_HEAD,
    PING,
    PREFACE,
    PREFIX_BYTES,
    RST_STREAM,
    SETTINGS,
    WINDOW_UPDATE,
    frame,
    header,
)
from mesos_py.base.address import Address
from mesos_py.security.identity import Identity

# Open files that a load generator needs besides its connections.
SPARE_FILES: Final = 200
# The receive windows start at the maximum and are never refilled; no benchmark receives 2 GB.
HANDSHAKE: Final = (
    PREFACE
    + frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW, MAX_WINDOW))
    + frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", MAX_WINDOW - DEFAULT_WINDOW))
)


class Receiver(Protocol):
    """The callbacks of one stream."""

    def received(self, message: bytes) -> None: ...

    def ended(self) -> None:
        """Handle the end of the stream; called at most once, after the last message."""
        ...


@cache
def request_headers(authority: str, method: str) -> bytes:
    """Encode the HPACK header block that starts a call to `method`."""
    headers = b"\x83\x86"  # :method POST, :scheme http
    headers += b"\x04" + _literal(method)  # :path
    headers += b"\x01" + _literal(authority)  # :authority
    headers += b"\x0f\x10" + _literal("application/grpc")  # content-type
    return headers + header(b"te", b"trailers")


def _literal(value: str) -> bytes:
    raw = value.encode()
    assert len(raw) < 127, "multi-byte HPACK lengths are not supported"
    return bytes([len(raw)]) + raw


class Connection(asyncio.Protocol):
    """A TCP connection that carries gRPC streams.

    By default, the writes of all streams are coalesced into one system call per event loop
    iteration. A `dedicated` connection carries a single stream, like that of a real peer: it writes
    immediately and closes when the stream ends.
    """

    def __init__(self, authority: str, *, dedicated: bool = False) -> None:
        self._authority = authority
        self._dedicated = dedicated
        self._transport: asyncio.Transport | None = None
        self._next_stream = 1
        self._receivers: dict[int, Receiver] = {}
        self._partial_frame = b""
        self._partial_messages: dict[int, bytearray] = {}
        self._output = [HANDSHAKE]
        self._window = self._initial_window = DEFAULT_WINDOW
        self._stream_windows: dict[int, int] = {}
        # Data that is waiting for flow control credit, as (stream, data).
        self._blocked: deque[tuple[int, bytes]] = deque()
        self.received_messages = self.sent_messages = 0
        # Whether the server has sent its settings and is still connected.
        self.is_up = False

    def open(self, method: str, receiver: Receiver) -> int:
        """Start a stream and return its ID; this may precede the TCP connection."""
        stream, self._next_stream = self._next_stream, self._next_stream + 2
        self._receivers[stream] = receiver
        self._stream_windows[stream] = self._initial_window
        self._write(frame(HEADERS, END_HEADERS, stream, request_headers(self._authority, method)))
        return stream

    def send(self, stream: int, message: bytes) -> None:
        """Send a message, queueing any part that exceeds the flow control windows."""
        self.sent_messages += 1
        size = len(message) + PREFIX_BYTES
        windows = self._stream_windows
        if self._blocked or size > FRAME_BYTES or size > self._window or size > windows[stream]:
            self._blocked.append((stream, struct.pack(">BI", 0, len(message)) + message))
            self._send_blocked()
            return
        self._window -= size
        windows[stream] -= size
        self._write(MESSAGE_HEAD.pack(size << 8 | DATA, 0, stream, 0, len(message)) + message)

    def take_output(self) -> bytes:
        """Return what was written before the connection was made, for the caller to send."""
        output, self._output = b"".join(self._output), [b""]
        return output

    def abort(self) -> None:
        """Drop the connection, which ends all streams."""
        if self._transport is not None:
            self._transport.abort()
            self._transport = None

    def close(self) -> None:
        """Drop the connection without notifying the receivers."""
        self._receivers.clear()
        self.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._flush()

    def data_received(self, data: bytes) -> None:
        if self._partial_frame:
            data = self._partial_frame + data
        offset, size = 0, len(data)
        while size - offset >= HEAD_BYTES:
            word, flags, stream = HEAD.unpack_from(data, offset)
            end = offset + HEAD_BYTES + (word >> 8)
            if size < end:
                break
            self._on_frame(word & 0xFF, flags, stream, data[offset + HEAD_BYTES : end])
            offset = end
        self._partial_frame = data[offset:]

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport, self.is_up = None, False
        receivers, self._receivers = self._receivers, {}
        for receiver in receivers.values():
            receiver.ended()

    def _on_frame(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        if kind == DATA:
            self._on_data(stream, payload)
        elif kind == WINDOW_UPDATE:
            self._on_window_update(stream, int.from_bytes(payload, "big"))
        elif kind == PING and not flags & ACK:
            self._write(frame(PING, ACK, 0, payload))
        elif kind == SETTINGS and not flags & ACK:
            self._on_settings(payload)
        elif kind == GOAWAY:
            self.abort()
        if kind == RST_STREAM or (flags & END_STREAM and kind in (DATA, HEADERS)):
            if self._dedicated:
                self.abort()
            receiver = self._receivers.pop(stream, None)
            if receiver is not None:
                receiver.ended()

    def _on_data(self, stream: int, payload: bytes) -> None:
        receiver = self._receivers.get(stream)
        if receiver is None:
            return
        buffer = self._partial_messages.pop(stream, None)
        if buffer is None:
            # Fast path: the frame holds exactly one message.
            if len(payload) - PREFIX_BYTES == int.from_bytes(payload[1:PREFIX_BYTES], "big"):
                self.received_messages += 1
                receiver.received(payload[PREFIX_BYTES:])
                return
            buffer = bytearray()
        buffer += payload
        while len(buffer) >= PREFIX_BYTES:
            end = PREFIX_BYTES + int.from_bytes(buffer[1:PREFIX_BYTES], "big")
            if len(buffer) < end:
                break
            self.received_messages += 1
            receiver.received(bytes(buffer[PREFIX_BYTES:end]))
            del buffer[:end]
        if buffer:
            self._partial_messages[stream] = buffer

    def _on_settings(self, payload: bytes) -> None:
        self.is_up = True
        for name, value in struct.iter_unpack(">HI", payload):
            if name == INITIAL_WINDOW:
                for stream in self._stream_windows:
                    self._stream_windows[stream] += value - self._initial_window
                self._initial_window = value
        self._write(frame(SETTINGS, ACK, 0, b""))
        self._send_blocked()

    def _on_window_update(self, stream: int, increment: int) -> None:
        if stream:
            self._stream_windows[stream] += increment
        else:
            self._window += increment
        self._send_blocked()

    def _send_blocked(self) -> None:
        # Strictly in order, so a blocked stream also delays the others on this connection.
        while self._blocked:
            stream, data = self._blocked[0]
            size = min(len(data), FRAME_BYTES, self._window, self._stream_windows[stream])
            if size <= 0:
                return
            if size == len(data):
                self._blocked.popleft()
            else:
                self._blocked[0] = (stream, data[size:])
            self._window -= size
            self._stream_windows[stream] -= size
            self._write(frame(DATA, 0, stream, data[:size]))

    def _write(self, data: bytes) -> None:
        if self._output:
            self._output.append(data)
        elif not self._dedicated:
            self._output.append(data)
            asyncio.get_running_loop().call_soon(self._flush)
        elif self._transport is not None:
            self._transport.write(data)

    def _flush(self) -> None:
        if self._transport is not None:
            self._transport.write(b"".join(self._output))
        self._output.clear()


async def connect(address: Address, tls: ssl.SSLContext | None = None) -> Connection:
    """Open a connection that many streams can share."""
    connection = Connection(str(address))
    await asyncio.get_running_loop().create_connection(
        lambda: connection, address.host, address.port, ssl=tls
    )
    return connection


def tls_context(identity: Path | None) -> ssl.SSLContext | None:
    """Return the client context of an identity directory, or None for plaintext."""
    context = None if identity is None else Identity.from_directory(identity).ssl_context()
    if context is not None:
        context.set_alpn_protocols(["h2"])
        use_grpcio_key_exchange(context)
    return context


def allow_connections(number: int) -> None:
    """Raise the limit on open files for this many connections, or raise BenchFailed."""
    needed = number + SPARE_FILES
    soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard_limit < needed:
        raise BenchFailed(f"the workload needs {needed} open files, but the limit is {hard_limit}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(needed, soft_limit), hard_limit))
