"""The server side of one HTTP/2 connection.

Frames are processed in order until the fair queue's time budget is spent. The rest waits for a
later loop iteration, and reading pauses so that TCP applies backpressure. Output is buffered and
written once per iteration.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping
from typing import Final, Protocol, cast

from master.api.http2 import frames, headers, limits, status
from master.api.http2.flusher import Flusher
from master.api.http2.frames import FRAME_BYTES, HEAD, HEAD_BYTES, Code, ProtocolError, frame
from master.api.http2.limits import Budget
from master.api.http2.stream import STREAM_WINDOW, Receiver, Stream, StreamTransport
from master.api.runtime.fair_queue import FairQueue
from mesos_py.base.address import Address
from mesos_py.security.guard import peer_chain
from mesos_py.telemetry import logs
from mesos_py.transport import rpc

log = logs.get("master.front")

# Connection-level flow-control window for incoming data.
CONNECTION_WINDOW: Final = 16 * 1024 * 1024
_UPDATE_BYTES: Final = CONNECTION_WINDOW // 2
# Input up to this size is processed ahead of larger input.
SHORT_BYTES: Final = 4096
# Write buffer size at which streams stop sending.
WRITE_BUFFER: Final = 256 * 1024
# Timeouts count calls of `check_keepalive`, so a pause of the master does not expire them.
TIMEOUT_CHECKS: Final = 5
CHECK_INTERVAL_S: Final = rpc.KEEPALIVE_S / TIMEOUT_CHECKS

_NEEDS_REPLY: Final = frozenset({frames.HEADERS, frames.PING, frames.SETTINGS})
_CONTENT_TYPES: Final = frozenset({"application/grpc", "application/grpc+proto"})


class ConnectionListener(Protocol):
    """The server callbacks for stream and connection events."""

    def opened(self, stream: Stream, path: str, headers: Mapping[str, str]) -> Receiver | None:
        """Return the receiver for a new stream, or None if the stream was finished at once."""
        ...

    def made(self, connection: Connection) -> None:
        """Handle a new connection, after any TLS handshake."""
        ...

    def ended(self) -> None:
        """Handle the end of a stream."""
        ...

    def lost(self, connection: Connection) -> None:
        """Handle a closed connection."""
        ...


class Connection(StreamTransport):
    """An asyncio protocol that multiplexes gRPC streams over one HTTP/2 connection."""

    __slots__ = (
        "_block",
        "_blocked",
        "_clock",
        "_closed",
        "_deferred",
        "_expected",
        "_fair_queue",
        "_flusher",
        "_goaway_id",
        "_idle_checks",
        "_initial_window",
        "_last_stream_id",
        "_listener",
        "_out",
        "_pending_bytes",
        "_preface_checks",
        "_preface_received",
        "_received",
        "_reset_budget",
        "_table",
        "_table_update",
        "_transport",
        "_unparsed",
        "_unread",
        "_waiting",
        "streams",
    )

    def __init__(
        self,
        listener: ConnectionListener,
        flusher: Flusher,
        fair_queue: FairQueue,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._listener = listener
        self._flusher = flusher
        self._fair_queue = fair_queue
        self._clock = clock
        self._transport: asyncio.Transport | None = None
        self.peer = ""
        self.certificate = None
        self.streams: dict[int, Stream] = {}
        # Send window, and whether the socket's write buffer is full.
        self.window = frames.DEFAULT_WINDOW
        self.paused = False
        self._initial_window = frames.DEFAULT_WINDOW
        self._waiting: dict[int, Stream] = {}
        self._unparsed = b""
        self._preface_received = self._closed = self._deferred = False
        # In a front-end process, the bytes received that the master has not taken yet. Above
        # MAX_PENDING_BYTES, the connection stops parsing until `add_pending` lowers the count.
        self._pending_bytes = 0
        self._blocked = False
        # The type that the next frame must have, if any.
        self._expected: int | None = frames.SETTINGS
        # Frames requiring a reply that arrived since writing was paused.
        self._unread = 0
        self._last_stream_id = 0
        # The last stream ID in a graceful GOAWAY, once it has been sent.
        self._goaway_id: int | None = None
        self._received = 0
        self._table = headers.INITIAL_TABLE
        # Sent before the next header block.
        self._table_update = b""
        # Incomplete header block: (stream ID, flags, fragments).
        self._block: tuple[int, int, list[bytes]] | None = None
        self._out: list[bytes] = []
        self._idle_checks = self._preface_checks = 0
        now_s = clock()
        self.control_budget = Budget(
            "control frames", limits.CONTROL_BURST, limits.CONTROL_PER_S, now_s
        )
        self._reset_budget = Budget(
            "reset or rejected streams", limits.RESET_BURST, limits.RESETS_PER_S, now_s
        )

    # --- For streams -----------------------------------------------------------------------------

    def put(self, part: bytes) -> None:
        """Buffer bytes to be written at the end of this loop iteration."""
        if not self._out:
            self._flusher.add_connection(self)
        self._out.append(part)

    def put_headers(self, number: int, flags: int, block: bytes) -> None:
        """Buffer a complete header block."""
        block, self._table_update = self._table_update + block, b""
        self.put(frame(frames.HEADERS, frames.END_HEADERS | flags, number, block))

    def flush(self) -> None:
        if self._transport is not None and self._out and not self._closed:
            self._transport.write(b"".join(self._out))
        self._out.clear()

    def wait(self, stream: Stream) -> None:
        """Register the stream to be woken when it can send again."""
        self._waiting[stream.number] = stream

    def forget(self, stream: Stream) -> None:
        self.streams.pop(stream.number, None)
        self._waiting.pop(stream.number, None)
        # Enforced when the next stream opens, so a client may always cancel all of its calls.
        self._reset_budget.tokens += 1 if stream.answered else -1
        self._listener.ended()

    def add_pending(self, size: int) -> None:
        """Adjust the count of input bytes that wait for the master, and resume parsing if low."""
        self._pending_bytes += size
        if self._blocked and self._pending_bytes <= limits.MAX_PENDING_BYTES:
            self._blocked = False
            self._fair_queue.queue(self._process_deferred)

    # --- For the server --------------------------------------------------------------------------

    def check_keepalive(self) -> None:
        """Ping an idle peer, and disconnect one that is dead or does not send the preface."""
        if self._deferred:
            return  # Deferred input may contain the ping reply or the preface.
        self._idle_checks += 1
        if self._idle_checks > 2 * TIMEOUT_CHECKS:
            log.info("keepalive timed out", peer=self.peer)
            self.abort()
        elif self._expected == frames.SETTINGS:
            self._preface_checks += 1
            if self._preface_checks == TIMEOUT_CHECKS + 1:
                self._fail(ProtocolError(Code.ENHANCE_YOUR_CALM, "HTTP/2 preface timed out"))
        elif self._idle_checks == TIMEOUT_CHECKS + 1:
            self.put(frame(frames.PING, 0, 0, bytes(8)))

    def go_away(self) -> None:
        """Send GOAWAY and refuse new streams; existing streams continue."""
        if self._goaway_id is None:
            self._goaway_id = self._last_stream_id
            self.put(frames.goaway(self._goaway_id, Code.NO_ERROR, ""))

    def close(self) -> None:
        """Flush buffered output and close the connection."""
        self.flush()
        self._closed = True
        if self._transport is not None:
            self._transport.close()

    def abort(self) -> None:
        self._closed = True
        if self._transport is not None:
            self._transport.abort()

    # --- asyncio.Protocol ------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports do not inherit from asyncio's.
        self._transport = transport = cast(asyncio.Transport, transport)
        transport.set_write_buffer_limits(WRITE_BUFFER)
        self.peer = peer_of(transport)
        self.certificate = peer_chain(transport)
        self.put(_SERVER_PREFACE)
        self._listener.made(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._closed = True
        self._transport = None
        for stream in list(self.streams.values()):
            stream.drop()
        self._listener.lost(self)

    def pause_writing(self) -> None:
        self.paused = True

    def resume_writing(self) -> None:
        self.paused = False
        self._unread = 0
        self._wake_streams()

    def data_received(self, data: bytes) -> None:
        if self._closed:
            return
        self._idle_checks = 0
        if self._unparsed:
            data = self._unparsed + data
            self._unparsed = b""
        if self._deferred:
            # Pause only once input piles up, because pausing and resuming costs more than a read.
            self._unparsed = data
            if self._transport is not None and len(data) > SHORT_BYTES:
                self._transport.pause_reading()
        elif self._fair_queue.can_run_now():
            self._process(data)
        else:
            self._defer(data)

    def _defer(self, data: bytes) -> None:
        """Defer input to a later loop iteration."""
        self._unparsed = data
        if not self._deferred:
            self._deferred = True
            self._fair_queue.queue(self._process_deferred, short=len(data) <= SHORT_BYTES)

    def _process_deferred(self) -> None:
        self._deferred = False
        if self._closed or self._transport is None:
            return
        data, self._unparsed = self._unparsed, b""
        self._process(data)
        self._resume_reading()

    def _resume_reading(self) -> None:
        transport = self._transport
        if self._deferred or transport is None or transport.is_closing():
            return
        if not transport.is_reading():
            transport.resume_reading()

    def _process(self, data: bytes) -> None:
        try:
            self._frames(data)
        except ProtocolError as broken:
            self._fail(broken)
        except Exception as error:
            # A bug triggered by one peer must not affect the others.
            log.exception("connection failed", peer=self.peer)
            self._fail(ProtocolError(Code.INTERNAL_ERROR, type(error).__name__))

    def _fail(self, broken: ProtocolError) -> None:
        log.warning("connection broken", peer=self.peer, reason=str(broken))
        last = self._last_stream_id if self._goaway_id is None else self._goaway_id
        self.put(frames.goaway(last, broken.code, str(broken)))
        self.close()

    def _charge(self, cost: int) -> None:
        self.control_budget.spend(cost, self._clock())

    # --- Frames ----------------------------------------------------------------------------------

    def _frames(self, data: bytes) -> None:
        at, total = 0, len(data)
        if not self._preface_received:
            at = len(frames.PREFACE)
            if data[:at] != frames.PREFACE[:total]:
                raise ProtocolError(Code.PROTOCOL_ERROR, "invalid HTTP/2 preface")
            if total < at:
                self._unparsed = data
                return
            self._preface_received = True
        streams = self.streams
        while total - at >= HEAD_BYTES:
            if self._pending_bytes > limits.MAX_PENDING_BYTES:
                self._blocked = self._deferred = True
                break
            word, flags, number = HEAD.unpack_from(data, at)
            size, kind = word >> 8, word & 0xFF
            if size > FRAME_BYTES:
                raise ProtocolError(Code.FRAME_SIZE_ERROR, f"frame too large: {size} bytes")
            start = at + HEAD_BYTES
            if total < start + size:
                break
            at = start + size
            stream = None if kind or flags else streams.get(number)
            if stream is not None and size and self._expected is None and not stream.remote_done:
                # Fast path: plain DATA for an open stream.
                self._received += size
                stream.take(data[start:at])
            else:
                self._dispatch(kind, flags, number & frames.STREAM_MASK, data[start:at])
            if self._received >= _UPDATE_BYTES:
                self.put(frame(frames.WINDOW_UPDATE, 0, 0, self._received.to_bytes(4, "big")))
                self._received = 0
            if at == total:
                return
            if self._fair_queue.budget_spent():
                self._defer(data[at:])
                return
        self._unparsed = data[at:]

    def _dispatch(self, kind: int, flags: int, number: int, payload: bytes) -> None:
        if self._expected is not None and kind != self._expected:
            name = "SETTINGS" if self._expected == frames.SETTINGS else "CONTINUATION"
            raise ProtocolError(Code.PROTOCOL_ERROR, f"expected a {name} frame")
        frames.check_shape(kind, number, len(payload))
        if self.paused and kind in _NEEDS_REPLY:
            self._unread += 1
            if self._unread > limits.MAX_UNREAD:
                raise ProtocolError(Code.ENHANCE_YOUR_CALM, "too many unread responses")
        match kind:
            case frames.HEADERS:
                self._headers(number, flags, payload)
            case frames.DATA:
                self._data(number, flags, payload)
            case _:
                self._charge(1)
                self._control(kind, flags, number, payload)

    def _control(self, kind: int, flags: int, number: int, payload: bytes) -> None:
        match kind:
            case frames.WINDOW_UPDATE:
                self._window_update(number, int.from_bytes(payload) & frames.MAX_WINDOW)
            case frames.PING:
                if not flags & frames.ACK:
                    self.put(frame(frames.PING, frames.ACK, 0, payload))
            case frames.SETTINGS:
                self._settings(flags, payload)
            case frames.RST_STREAM:
                if (stream := self._stream(number)) is not None:
                    stream.drop()
            case frames.CONTINUATION:
                self._continuation(number, flags, payload)
            case frames.PUSH_PROMISE:
                raise ProtocolError(Code.PROTOCOL_ERROR, "PUSH_PROMISE from a client")
            case _:
                pass  # Ignore PRIORITY, GOAWAY and unknown frame types.

    def _stream(self, number: int) -> Stream | None:
        """Return a stream, or None if it is closed. Raises ProtocolError if it was never opened."""
        if number > self._last_stream_id or not number % 2:
            raise ProtocolError(Code.PROTOCOL_ERROR, f"frame on unopened stream {number}")
        return self.streams.get(number)

    def _data(self, number: int, flags: int, payload: bytes) -> None:
        self._received += len(payload)
        stream, content = self._stream(number), frames.unpadded(flags, payload)
        if stream is None or stream.remote_done:
            self._charge(1)
            return
        stream.grant(len(payload) - len(content))
        if content:
            stream.take(content)
        else:
            self._charge(1)
        if flags & frames.END_STREAM:
            stream.half_close()

    def _settings(self, flags: int, payload: bytes) -> None:
        if flags & frames.ACK:
            if payload:
                raise ProtocolError(Code.FRAME_SIZE_ERROR, "SETTINGS acknowledgement with entries")
            return
        if len(payload) > limits.MAX_SETTINGS_ENTRIES * frames.SETTING.size:
            raise ProtocolError(Code.ENHANCE_YOUR_CALM, "too many SETTINGS entries")
        self._expected = None
        window = self._initial_window
        for name, value in frames.parse_settings(payload):
            if name == frames.INITIAL_WINDOW:
                window = value
            elif name == frames.HEADER_TABLE_SIZE and value < frames.DEFAULT_TABLE_BYTES:
                # RFC 9113, section 4.3.1, requires this even if the table is unused.
                self._table_update = frames.EMPTY_TABLE
        self.put(_SETTINGS_ACK)
        change, self._initial_window = window - self._initial_window, window
        if change:
            self._charge(len(self.streams) // limits.STREAMS_PER_CONTROL)
            for stream in self.streams.values():
                stream.window = _checked_window(stream.window + change)
            self._wake_streams()

    def _window_update(self, number: int, by: int) -> None:
        if not by:
            raise ProtocolError(Code.PROTOCOL_ERROR, "WINDOW_UPDATE with an increment of 0")
        if not number:
            self.window = _checked_window(self.window + by)
            # Streams wait for the connection's window only if it was exhausted.
            if self.window == by:
                self._charge(len(self._waiting) // limits.STREAMS_PER_CONTROL)
                self._wake_streams()
        elif (stream := self._stream(number)) is not None:
            stream.window = _checked_window(stream.window + by)
            if self._waiting.pop(number, None) is not None or stream.window <= by:
                stream.opened()

    def _wake_streams(self) -> None:
        waiting, self._waiting = self._waiting, {}
        for stream in waiting.values():
            stream.opened()

    # --- New streams -----------------------------------------------------------------------------

    def _headers(self, number: int, flags: int, payload: bytes) -> None:
        content = frames.unpadded(flags, payload)
        if flags & frames.PRIORITIZED:
            if len(content) < 5:
                raise ProtocolError(Code.FRAME_SIZE_ERROR, "HEADERS too short for its priority")
            content = content[5:]
        if flags & frames.END_HEADERS:
            self._header_block(number, flags, content)
        else:
            self._block, self._expected = (number, flags, [content]), frames.CONTINUATION

    def _continuation(self, number: int, flags: int, payload: bytes) -> None:
        if self._block is None or self._block[0] != number:
            raise ProtocolError(Code.PROTOCOL_ERROR, "unexpected CONTINUATION frame")
        _, first_flags, fragments = self._block
        if len(fragments) > limits.MAX_CONTINUATIONS:
            raise ProtocolError(Code.ENHANCE_YOUR_CALM, "too many CONTINUATION frames")
        fragments.append(payload)
        if sum(map(len, fragments)) > limits.MAX_HEADER_BLOCK_BYTES:
            raise headers.headers_too_large()
        if flags & frames.END_HEADERS:
            self._block = self._expected = None
            self._header_block(number, first_flags, b"".join(fragments))

    def _header_block(self, number: int, flags: int, block: bytes) -> None:
        if not number % 2:
            raise ProtocolError(Code.PROTOCOL_ERROR, f"invalid client stream id {number}")
        if number > self._last_stream_id:
            self._reset_budget.spend(0, self._clock())
            self._table, found = headers.decode(self._table, block)
            self._open_stream(number, flags, found)
            return
        # Trailers, which gRPC clients do not send. They still update the HPACK table.
        self._charge(1 + len(block) // limits.HEADER_BYTES_PER_CONTROL)
        self._table, found = headers.decode(self._table, block)
        if found is not None and ":method" in found:
            raise ProtocolError(Code.PROTOCOL_ERROR, f"request on used or skipped stream {number}")
        if (stream := self.streams.get(number)) is not None:
            if not flags & frames.END_STREAM:
                raise ProtocolError(Code.PROTOCOL_ERROR, "trailers without END_STREAM")
            stream.half_close()

    def _open_stream(self, number: int, flags: int, found: Mapping[str, str] | None) -> None:
        self._last_stream_id = number
        self.control_budget.tokens += limits.CONTROL_PER_MESSAGE
        stream = self.streams[number] = Stream(self, number, self._initial_window)
        stream.remote_done = bool(flags & frames.END_STREAM)
        if self._goaway_id is not None or len(self.streams) > limits.MAX_STREAMS:
            # REFUSED_STREAM tells the peer that a retry is safe.
            stream.reset(Code.REFUSED_STREAM)
        elif found is None:
            # Fail only this call and keep the connection, which a proxy may share among many
            # clients.
            text = f"metadata exceeds the limit of {limits.MAX_HEADER_BYTES} bytes"
            stream.finish(frames.trailer(status.RESOURCE_EXHAUSTED, text))
        elif found.get("content-type", "").partition(";")[0].rstrip().lower() not in _CONTENT_TYPES:
            stream.reject(frames.UNSUPPORTED)
        elif found.get(":method") != "POST":
            stream.reject(frames.METHOD_NOT_ALLOWED)
        else:
            stream.encoding = found.get("grpc-encoding", "identity")
            receiver = self._listener.opened(stream, found.get(":path", ""), found)
            if receiver is not None:
                stream.receiver = receiver
                if stream.remote_done:
                    receiver.half_closed()


def peer_of(transport: asyncio.BaseTransport) -> str:
    """Return the client's address, without the prefix that a dual-stack socket adds to IPv4."""
    name = transport.get_extra_info("peername")
    if not name:
        return ""
    host: str = name[0]
    return str(Address(host.removeprefix("::ffff:") if "." in host else host, name[1]))


def _checked_window(window: int) -> int:
    if window > frames.MAX_WINDOW:
        raise ProtocolError(Code.FLOW_CONTROL_ERROR, "flow-control window too large")
    return window


_SETTINGS_ACK: Final = frame(frames.SETTINGS, frames.ACK, 0, b"")
_SERVER_PREFACE: Final = frame(
    frames.SETTINGS,
    0,
    0,
    frames.SETTING.pack(frames.MAX_CONCURRENT_STREAMS, limits.MAX_STREAMS)
    + frames.SETTING.pack(frames.INITIAL_WINDOW, STREAM_WINDOW)
    + frames.SETTING.pack(frames.MAX_HEADER_LIST, limits.MAX_HEADER_BYTES),
) + frame(
    frames.WINDOW_UPDATE, 0, 0, (CONNECTION_WINDOW - frames.DEFAULT_WINDOW).to_bytes(4, "big")
)
