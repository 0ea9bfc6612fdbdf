"""The server side of one HTTP/2 connection.

Frames are processed in order until the fair queue's time budget is spent. The rest waits for a
later loop iteration, and reading pauses so that TCP applies backpressure. Output is buffered and
written once per iteration.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Final, Protocol

from hpack import Decoder, HPACKError

from master.api.http2 import frames
from master.api.http2.flusher import Flusher
from master.api.http2.frames import HEAD, HEAD_BYTES, Broken, Code, frame
from master.api.http2.stream import STREAM_WINDOW, Receiver, Stream
from master.api.runtime.fair_queue import Turns
from mesos_py.telemetry import logs

log = logs.get("master.front")

# Connection-level flow-control window for incoming data.
CONNECTION_WINDOW: Final = 16 * 1024 * 1024
MAX_STREAMS: Final = 100_000
MAX_HEADER_BYTES: Final = 16 * 1024
# Input up to this size is processed ahead of larger input.
SHORT_BYTES: Final = 4096
# Maximum frames requiring a reply that a peer may send while it is not reading.
MAX_UNREAD: Final = 100_000
# Write buffer size at which streams stop sending.
WRITE_BUFFER: Final = 256 * 1024

_ANSWERED: Final = frozenset({frames.HEADERS, frames.PING, frames.SETTINGS})


class Accepting(Protocol):
    """The server callbacks for stream and connection events."""

    def opened(self, stream: Stream, path: str, headers: Mapping[str, str]) -> Receiver | None:
        """Return the receiver for a new stream, or None if the stream was finished at once."""
        ...

    def ended(self) -> None:
        """Handle the end of a stream."""
        ...

    def lost(self, connection: Connection) -> None:
        """Handle a closed connection."""
        ...


class Connection(asyncio.Protocol):
    """An asyncio protocol that multiplexes gRPC streams over one HTTP/2 connection."""

    def __init__(self, accepting: Accepting, flusher: Flusher, turns: Turns) -> None:
        self._accepting = accepting
        self._flusher = flusher
        self._turns = turns
        self._transport: asyncio.Transport | None = None
        self.peer = ""
        self.streams: dict[int, Stream] = {}
        # Send window, and whether the socket's write buffer is full.
        self.window = frames.FIRST_WINDOW
        self.paused = False
        self._first_window = frames.FIRST_WINDOW
        self._waiting: dict[int, Stream] = {}
        self._rest = b""
        self._greeted = self._over = self._held = self._leaving = False
        # Frames requiring a reply that arrived since writing was paused.
        self._unread = 0
        self._last = 0
        self._received = 0
        self._decoder: Decoder | None = None
        # Incomplete header block: (stream ID, flags, bytes).
        self._block: tuple[int, int, bytes] | None = None
        self._out: list[bytes] = []
        self._heard = True
        self._asked = False

    # --- For streams -----------------------------------------------------------------------------

    def put(self, part: bytes) -> None:
        """Buffer bytes to be written at the end of this loop iteration."""
        if not self._out:
            self._flusher.add_connection(self)
        self._out.append(part)

    def flush(self) -> None:
        if self._transport is not None and self._out:
            self._transport.write(b"".join(self._out))
        self._out.clear()

    def wait(self, stream: Stream) -> None:
        """Register the stream to be woken when it can send again."""
        self._waiting[stream.number] = stream

    def forget(self, stream: Stream) -> None:
        self.streams.pop(stream.number, None)
        self._waiting.pop(stream.number, None)
        self._accepting.ended()

    # --- For the server --------------------------------------------------------------------------

    def look(self) -> None:
        """Ping an idle peer; abort the connection if it has sent nothing by the next check."""
        if self._heard or self._held:
            # Deferred input may contain the ping reply.
            self._heard = self._asked = False
        elif self._asked:
            log.info("keepalive timed out", peer=self.peer)
            self.abort()
        else:
            self._asked = True
            self.put(frame(frames.PING, 0, 0, bytes(8)))

    def leave(self) -> None:
        """Send GOAWAY and refuse new streams; existing streams continue."""
        self._leaving = True
        self.put(_goaway(self._last, Code.NO_ERROR, ""))

    def close(self) -> None:
        """Flush buffered output and close the connection."""
        self.flush()
        if self._transport is not None:
            self._transport.close()

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    # --- asyncio.Protocol ------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        transport.set_write_buffer_limits(WRITE_BUFFER)
        name = transport.get_extra_info("peername")
        if name:
            self.peer = f"{name[0]}:{name[1]}"
        self.put(_GREETING)

    def connection_lost(self, exc: Exception | None) -> None:
        self._over = True
        self._transport = None
        streams, self.streams = self.streams, {}
        for stream in streams.values():
            receiver, stream.receiver = stream.receiver, None
            stream.done = True
            if receiver is not None:
                receiver.gone()
        self._waiting.clear()
        self._accepting.lost(self)

    def pause_writing(self) -> None:
        self.paused = True

    def resume_writing(self) -> None:
        self.paused = False
        self._unread = 0
        self._open_all()

    def data_received(self, data: bytes) -> None:
        self._heard = True
        if self._rest:
            data = self._rest + data
            self._rest = b""
        if self._held:
            # Pause only on the second read. Deferred input is usually processed before more
            # arrives, and pausing and resuming costs more than a read.
            self._rest = data
            if self._transport is not None:
                self._transport.pause_reading()
        elif self._turns.free():
            self._process(data)
        else:
            self._hold(data)

    def _hold(self, data: bytes) -> None:
        """Defer input to a later loop iteration."""
        self._rest = data
        if not self._held:
            self._held = True
            self._turns.queue(self._go_on, short=len(data) <= SHORT_BYTES)

    def _go_on(self) -> None:
        self._held = False
        if self._over or self._transport is None:
            return
        data, self._rest = self._rest, b""
        self._process(data)
        self._read_again()

    def _read_again(self) -> None:
        transport = self._transport
        if self._held or transport is None or transport.is_closing():
            return
        if not transport.is_reading():
            transport.resume_reading()

    def _process(self, data: bytes) -> None:
        try:
            self._frames(data)
        except Broken as broken:
            self._break(broken)
        except Exception as error:
            # A bug triggered by one peer must not affect the others.
            log.exception("connection failed", peer=self.peer)
            self._break(Broken(Code.INTERNAL_ERROR, type(error).__name__))

    def _break(self, broken: Broken) -> None:
        log.warning("connection broken", peer=self.peer, reason=str(broken))
        self._over = True
        self.put(_goaway(self._last, broken.code, str(broken)))
        self.close()

    # --- Frames ----------------------------------------------------------------------------------

    def _frames(self, data: bytes) -> None:
        at, most = self._greeting(data), len(data)
        spent, streams = self._turns.spent, self.streams
        while self._greeted and most - at >= HEAD_BYTES:
            word, flags, number = HEAD.unpack_from(data, at)
            size, kind = word >> 8, word & 0xFF
            if size > frames.FRAME_BYTES:
                raise Broken(Code.FRAME_SIZE_ERROR, f"frame too large: {size} bytes")
            end = at + HEAD_BYTES + size
            if most < end:
                break
            if spent():
                self._hold(data[at:])
                return
            payload = data[at + HEAD_BYTES : end]
            at = end
            number &= frames.STREAM_MASK
            if self._block is not None and kind != frames.CONTINUATION:
                raise Broken(Code.PROTOCOL_ERROR, "expected a CONTINUATION frame")
            if kind:
                self._take(kind, flags, number, payload)
            else:
                self._data(streams.get(number), number, flags, payload)
        self._rest = data[at:]

    def _greeting(self, data: bytes) -> int:
        """Check the client preface and return the number of bytes consumed (0 if incomplete)."""
        if self._greeted:
            return 0
        most = len(frames.PREFACE)
        if data[:most] != frames.PREFACE[: len(data)]:
            raise Broken(Code.PROTOCOL_ERROR, "invalid HTTP/2 preface")
        self._greeted = len(data) >= most
        return most if self._greeted else 0

    def _data(self, stream: Stream | None, number: int, flags: int, payload: bytes) -> None:
        self._received += len(payload)
        if self._received >= CONNECTION_WINDOW // 2:
            self._widen()
        if stream is None or stream.remote_done:
            if number > self._last or not number % 2:
                raise Broken(Code.PROTOCOL_ERROR, f"data on unopened stream {number}")
        elif flags:
            self._flagged(stream, flags, payload)
        else:
            stream.take(payload)

    def _flagged(self, stream: Stream, flags: int, payload: bytes) -> None:
        content = frames.unpadded(flags, payload)
        stream.grant(len(payload) - len(content))
        if content:
            stream.take(content)
        if flags & frames.END_STREAM:
            self._half_closed(stream)

    def _half_closed(self, stream: Stream) -> None:
        if not stream.remote_done:
            stream.remote_done = True
            if stream.receiver is not None:
                stream.receiver.half_closed()

    def _widen(self) -> None:
        opened = self._received.to_bytes(4, "big")
        self._received = 0
        self.put(frame(frames.WINDOW_UPDATE, 0, 0, opened))

    def _take(self, kind: int, flags: int, number: int, payload: bytes) -> None:
        if self.paused and kind in _ANSWERED:
            self._unread += 1
            if self._unread > MAX_UNREAD:
                raise Broken(Code.ENHANCE_YOUR_CALM, "too many unread responses")
        match kind:
            case frames.HEADERS:
                self._headers(number, flags, payload)
            case frames.CONTINUATION:
                self._continued(number, flags, payload)
            case frames.WINDOW_UPDATE:
                self._window_update(number, payload)
            case frames.PING:
                self._pinged(flags, payload)
            case frames.SETTINGS:
                if not flags & frames.ACK:
                    self._settings(payload)
            case frames.RST_STREAM:
                self._reset(number)
            case frames.PUSH_PROMISE:
                raise Broken(Code.PROTOCOL_ERROR, "PUSH_PROMISE from a client")
            case _:
                pass  # Ignore PRIORITY, GOAWAY and unknown frame types.

    def _pinged(self, flags: int, payload: bytes) -> None:
        if len(payload) != 8:
            raise Broken(Code.FRAME_SIZE_ERROR, "invalid PING size")
        if not flags & frames.ACK:
            self.put(frame(frames.PING, frames.ACK, 0, payload))

    def _settings(self, payload: bytes) -> None:
        if len(payload) % 6:
            raise Broken(Code.FRAME_SIZE_ERROR, "invalid SETTINGS size")
        for at in range(0, len(payload), 6):
            name = int.from_bytes(payload[at : at + 2], "big")
            value = int.from_bytes(payload[at + 2 : at + 6], "big")
            if name == frames.INITIAL_WINDOW:
                if value > frames.MOST:
                    raise Broken(Code.FLOW_CONTROL_ERROR, "flow-control window too large")
                for stream in self.streams.values():
                    stream.window += value - self._first_window
                self._first_window = value
        self.put(frame(frames.SETTINGS, frames.ACK, 0, b""))
        self._open_all()

    def _window_update(self, number: int, payload: bytes) -> None:
        by = int.from_bytes(payload, "big") & frames.MOST
        if len(payload) != 4 or (not by and not number):
            raise Broken(Code.PROTOCOL_ERROR, "invalid WINDOW_UPDATE")
        if not number:
            self.window += by
            if self.window > frames.MOST:
                raise Broken(Code.FLOW_CONTROL_ERROR, "flow-control window too large")
            self._open_all()
            return
        stream = self.streams.get(number)
        if stream is not None:
            was = stream.window
            stream.window += by
            if stream.window > frames.MOST:
                raise Broken(Code.FLOW_CONTROL_ERROR, "flow-control window too large")
            if number in self._waiting or was <= 0:
                self._waiting.pop(number, None)
                stream.opened()

    def _open_all(self) -> None:
        waiting, self._waiting = self._waiting, {}
        for stream in waiting.values():
            stream.opened()

    def _reset(self, number: int) -> None:
        stream = self.streams.get(number)
        if stream is not None:
            stream.done = True
            receiver, stream.receiver = stream.receiver, None
            self.forget(stream)
            if receiver is not None:
                receiver.gone()

    # --- New streams -----------------------------------------------------------------------------

    def _headers(self, number: int, flags: int, payload: bytes) -> None:
        content = frames.unpadded(flags, payload)
        if flags & frames.PRIORITIZED:
            content = content[5:]
        if flags & frames.END_HEADERS:
            self._opened(number, flags, content)
        else:
            self._block = (number, flags, content)

    def _continued(self, number: int, flags: int, payload: bytes) -> None:
        if self._block is None or self._block[0] != number:
            raise Broken(Code.PROTOCOL_ERROR, "unexpected CONTINUATION frame")
        _, first, content = self._block
        content += payload
        if len(content) > MAX_HEADER_BYTES:
            raise Broken(Code.ENHANCE_YOUR_CALM, "header block too large")
        self._block = None
        if flags & frames.END_HEADERS:
            self._opened(number, first, content)
        else:
            self._block = (number, first, content)

    def _opened(self, number: int, flags: int, block: bytes) -> None:
        headers = self._decoded(block)
        known = self.streams.get(number)
        if known is not None:
            # Trailers half-close the peer's side.
            self._half_closed(known)
            return
        if number <= self._last:
            return  # The stream is already closed.
        if not number % 2:
            raise Broken(Code.PROTOCOL_ERROR, f"invalid client stream id {number}")
        self._last = number
        stream = Stream(self, number, self._first_window)
        if self._leaving or len(self.streams) >= MAX_STREAMS:
            # REFUSED_STREAM tells the peer that a retry is safe.
            stream.reset(Code.REFUSED_STREAM)
            return
        self.streams[number] = stream
        if not headers.get("content-type", "").startswith("application/grpc"):
            stream.done = True
            end = frames.END_HEADERS | frames.END_STREAM
            self.put(frame(frames.HEADERS, end, number, frames.UNSUPPORTED))
            self.forget(stream)
            return
        stream.receiver = self._accepting.opened(stream, headers.get(":path", ""), headers)
        if flags & frames.END_STREAM:
            self._half_closed(stream)

    def _decoded(self, block: bytes) -> dict[str, str]:
        if self._decoder is None:
            self._decoder = Decoder(MAX_HEADER_BYTES)
        try:
            found = self._decoder.decode(block, raw=True)
            # Latin-1 never fails, and metadata may contain arbitrary bytes.
            return {bytes(k).decode("latin-1"): bytes(v).decode("latin-1") for k, v in found}
        except HPACKError as error:
            raise Broken(Code.COMPRESSION_ERROR, f"headers: {error}") from None


def _goaway(last: int, code: Code, reason: str) -> bytes:
    payload = last.to_bytes(4, "big") + int(code).to_bytes(4, "big") + reason.encode()
    return frame(frames.GOAWAY, 0, 0, payload)


def _setting(name: int, value: int) -> bytes:
    return name.to_bytes(2, "big") + value.to_bytes(4, "big")


_GREETING: Final = frame(
    frames.SETTINGS,
    0,
    0,
    _setting(frames.MAX_CONCURRENT_STREAMS, MAX_STREAMS)
    + _setting(frames.INITIAL_WINDOW, STREAM_WINDOW)
    + _setting(frames.MAX_HEADER_LIST, MAX_HEADER_BYTES),
) + frame(frames.WINDOW_UPDATE, 0, 0, (CONNECTION_WINDOW - frames.FIRST_WINDOW).to_bytes(4, "big"))
