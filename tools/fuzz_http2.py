"""An atheris target for the master's HTTP/2 server. Run it with tools/fuzz.sh.

An input is a script of client writes and server events for one in-memory connection. A run fails
if the server logs an exception, sends invalid HTTP/2, exceeds a flow-control window, delivers a
message that the client did not send, or keeps state for a closed stream.
"""

from __future__ import annotations

import asyncio
import gc
import gzip
import inspect
import io
import logging
import sys
import zlib
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import grpc
import hpack

from master.api.http2 import connection, frames, headers, limits, stream
from master.api.http2.flusher import Flusher
from master.api.http2.frames import frame
from master.api.http2.server import Http2Server
from master.api.http2.stream import Stream
from master.api.runtime.fair_queue import FairQueue
from mesos_py.security.guard import Guard
from mesos_py.transport import rpc

INSTRUMENTED: Final = ("master.api.http2", "hpack")
PATHS: Final = (b"/s/Scripted", b"/s/Unary", b"/s/Streaming", b"/s/Missing")
METADATA: Final = (
    (b"grpc-encoding", b"identity"),
    (b"grpc-encoding", b"deflate"),
    (b"grpc-encoding", b""),
    (b"grpc-timeout", b"1H"),
    (b"grpc-timeout", b""),
    (b"authorization", b""),
    (b"content-type", b""),
    (b"padding", bytes(150)),
)
# Small limits, so that short inputs reach them.
LIMITS: Final = (
    (limits, "CONTROL_BURST", 20),
    (limits, "RESET_BURST", 4),
    (limits, "MAX_STREAMS", 4),
    (limits, "MAX_UNREAD", 4),
    (limits, "MAX_CONTINUATIONS", 3),
    (limits, "MAX_SETTINGS_ENTRIES", 3),
    (limits, "MAX_HEADER_BYTES", 300),
    (limits, "MAX_HEADER_BLOCK_BYTES", 600),
    (connection, "_UPDATE_BYTES", 200),
    (stream, "_UPDATE_BYTES", 50),
    (stream, "STREAM_WINDOW", 100),
    (rpc, "MAX_MESSAGE_BYTES", 200),
)


class Wire(asyncio.Transport):
    def __init__(self) -> None:
        super().__init__()
        self.written = bytearray()
        self.closed = False

    def write(self, data: Any) -> None:
        self.written += data

    def close(self) -> None:
        self.closed = True

    abort = close

    def is_closing(self) -> bool:
        return self.closed

    def is_reading(self) -> bool:
        return True

    def pause_reading(self) -> None:
        pass

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass


class Scripted:
    """A receiver that records its messages, and holds back those that start with an odd byte."""

    def __init__(self, own: Stream) -> None:
        self.stream = own
        self.messages: list[bytes] = []
        self.held: list[bytes] = []
        self.ended = self.eof = False

    def received(self, message: bytes) -> bool:
        assert not self.ended
        assert not self.eof
        self.messages.append(message)
        if message and message[0] % 2:
            self.held.append(message)
            return False
        return True

    def half_closed(self) -> None:
        assert not self.ended
        assert not self.eof
        self.eof = True

    def gone(self) -> None:
        assert not self.ended
        self.ended = True

    def writable(self) -> None:
        assert not self.ended
        assert self.stream.ready

    def act(self, choice: int) -> None:
        if self.ended:
            return
        if choice == 0:
            self.ended = True
            self.stream.finish(frames.OK)
        elif choice == 1:
            self.ended = True
            self.stream.reset()
        elif choice == 2:
            while self.held:
                self.stream.release(self.held.pop())
        elif self.stream.ready:
            self.stream.send(bytes(choice * choice))
        else:
            self.stream.connection.wait(self.stream)


async def unary(request: bytes, context: Any) -> bytes:
    if not request:
        await context.abort(grpc.StatusCode.NOT_FOUND, "ä" * 50, (("detail-bin", b"\xff"),))
    return request


async def streaming(request: bytes, context: Any) -> AsyncIterator[bytes]:
    for size in request[:3]:
        yield bytes(size * size)


def ascii_only(request: bytes) -> bytes:
    return request.decode("ascii").encode()


class Server(Http2Server):
    def __init__(self, fair_queue: FairQueue) -> None:
        super().__init__(fair_queue, GUARD)
        self.scripted: dict[int, Scripted] = {}
        self.add_registered_method_handlers("s", METHODS)

    def opened(self, stream: Stream, path: str, headers: Mapping[str, str]) -> Any:
        if path != "/s/Scripted":
            return super().opened(stream, path, headers)
        return self.scripted.setdefault(stream.number, Scripted(stream))


GUARD: Final = Guard()
METHODS: Final[dict[str, Any]] = {
    "Unary": grpc.unary_unary_rpc_method_handler(unary, ascii_only, bytes),
    "Streaming": grpc.unary_stream_rpc_method_handler(streaming, bytes, bytes),
}


class Script(io.BytesIO):
    def byte(self) -> int:
        return int.from_bytes(self.read(1))

    def chunk(self) -> bytes:
        # Mostly short, so that an input holds many steps.
        return self.read(self.byte() ** 2 // 256)

    def stream_id(self) -> int:
        return self.byte() % 6 * 2 + 1

    def client_bytes(self, choice: int) -> bytes:
        """Return raw bytes, an arbitrary frame, or a frame that is likely to be valid."""
        if choice == 0:
            return self.chunk()
        if choice == 1:
            return frame(self.byte() % 11, self.byte(), self.byte() % 16, self.chunk())
        if choice == 2:
            options = self.byte()
            block = b"\x83" + frames.header(b":path", PATHS[options % 4])
            if options & 4:
                name, value = METADATA[self.byte() % len(METADATA)]
                block += frames.header(name, value or self.chunk())
            block += frames.header(b"content-type", b"application/grpc")
            block += frames.header(b"grpc-encoding", b"gzip")
            number, flags = self.stream_id(), options >> 7
            if not options & 8:
                return frame(frames.HEADERS, flags | frames.END_HEADERS, number, block)
            cut, empty = self.byte(), frame(frames.CONTINUATION, 0, number, b"")
            first = frame(frames.HEADERS, flags, number, block[:cut]) + empty * (options >> 4 & 3)
            return first + frame(frames.CONTINUATION, frames.END_HEADERS, number, block[cut:])
        if choice == 3:
            options, body = self.byte(), self.chunk()
            if options & 2:
                body = gzip.compress(body * (options >> 3), mtime=0)
            message = bytes([options >> 1 & 1]) + len(body).to_bytes(4) + body
            number, cut = self.stream_id(), self.byte() if options & 4 else 0
            first = frame(frames.DATA, 0, number, message[:cut]) if cut else b""
            return first + frame(frames.DATA, options & 1, number, message[cut:])
        if choice == 4:
            number = self.byte() % 2 and self.stream_id()
            return frame(frames.WINDOW_UPDATE, 0, number, (self.byte() ** 2).to_bytes(4))
        entry = frames.SETTING.pack(self.byte() % 8, self.byte() ** 2)
        return frame(frames.SETTINGS, 0, 0, entry)


def split(data: bytes) -> Iterator[tuple[int, int, int, bytes]]:
    """Yield the complete frames in `data` as (type, flags, stream, payload)."""
    at = 0
    while at + 9 <= len(data):
        end = at + 9 + int.from_bytes(data[at : at + 3])
        if end > len(data):
            return
        number = int.from_bytes(data[at + 5 : at + 9]) & 0x7FFFFFFF
        yield data[at + 3], data[at + 4], number, data[at + 9 : end]
        at = end


def check_output(sent: bytes, written: bytes) -> None:
    """Check the server's frames against the windows that the client granted."""
    granted: Counter[int] = Counter()
    initial = frames.DEFAULT_WINDOW
    for kind, _, number, payload in split(sent):
        if kind == frames.WINDOW_UPDATE:
            granted[number] += int.from_bytes(payload) & frames.MAX_WINDOW
        elif kind == frames.SETTINGS and len(payload) % 6 == 0:
            entries = frames.SETTING.iter_unpack(payload)
            initial = max([initial, *(v for k, v in entries if k == frames.INITIAL_WINDOW)])
    used: Counter[int] = Counter()
    started, ended, reset, size = set(), set[int](), set[int](), 0
    for kind, flags, number, payload in split(written):
        size += 9 + len(payload)
        assert len(payload) <= frames.FRAME_BYTES
        assert number not in reset, "frame after RST_STREAM"
        assert number not in ended or kind == frames.RST_STREAM, "frame after END_STREAM"
        if kind == frames.HEADERS:
            first = next(iter(hpack.Decoder().decode(payload, raw=True)))
            assert (first[0] == b":status") == (number not in started)
            started.add(number)
            if flags & frames.END_STREAM:
                ended.add(number)
        elif kind == frames.DATA:
            assert number in started
            used.update({0: len(payload), number: len(payload)})
            assert used[0] <= frames.DEFAULT_WINDOW + granted[0]
            assert used[number] <= initial + granted[number]
        elif kind == frames.RST_STREAM:
            reset.add(number)
        elif kind == frames.WINDOW_UPDATE and number:
            assert 0 < int.from_bytes(payload) <= len(sent)
    assert size == len(written)


def check_messages(sent: bytes, scripted: Mapping[int, Scripted]) -> None:
    """Check that each receiver got a prefix of the messages in its DATA frames."""
    bodies: dict[int, bytes] = defaultdict(bytes)
    for kind, flags, number, payload in split(sent):
        if kind == frames.DATA:
            padded = flags & frames.PADDED and payload
            bodies[number] += payload[1 : len(payload) - payload[0]] if padded else payload
    for number, receiver in scripted.items():
        body = io.BytesIO(bodies[number])
        for message in receiver.messages:
            compressed = body.read(1) != b"\0"
            expected = body.read(int.from_bytes(body.read(4)))
            assert message == (zlib.decompress(expected, 47) if compressed else expected)


async def settle(fair_queue: FairQueue) -> None:
    while fair_queue.has_backlog:  # noqa: ASYNC110
        await asyncio.sleep(0)
    for _ in range(3):
        await asyncio.sleep(0)


async def run(data: bytes) -> None:
    script, wire = Script(data), Wire()
    options = script.byte()
    # Without a budget, each frame is deferred to its own loop iteration.
    fair_queue = FairQueue(0 if options & 1 else 60)
    server = Server(fair_queue)
    peer = connection.Connection(server, Flusher(), fair_queue, lambda: 0.0)
    peer.connection_made(wire)
    sent = bytearray(b"" if options & 2 else frames.PREFACE + frame(frames.SETTINGS, 0, 0, b""))
    delivered, step = 0, (sys.maxsize, 1, 7, 40)[options >> 2 & 3]
    events = (peer.pause_writing, peer.resume_writing, peer.go_away, peer.check_keepalive)
    while script.tell() < len(data) and not wire.closed:
        choice = script.byte() % 10
        if choice < 6:
            sent += script.client_bytes(choice)
            if script.tell() < len(data):
                continue
        for at in range(delivered, len(sent), step):
            peer.data_received(bytes(sent[at : at + step]))
        delivered = len(sent)
        if choice == 6 and (receiver := server.scripted.get(script.stream_id())):
            receiver.act(script.byte())
        elif choice == 7:
            events[script.byte() % 4]()
        else:
            await settle(fair_queue)
        assert peer._waiting.keys() <= peer.streams.keys()
        assert not any(each.done for each in peer.streams.values())
    await settle(fair_queue)
    peer.flush()
    peer.connection_lost(None)
    await server.stop(0)
    assert not peer.streams
    assert all(each.ended for each in server.scripted.values())
    client_frames = bytes(sent[len(frames.PREFACE) :])
    check_output(client_frames, bytes(wire.written))
    check_messages(client_frames, server.scripted)


class Errors(logging.Handler):
    """The errors that the server or the event loop logs instead of raising."""

    def __init__(self) -> None:
        super().__init__(logging.ERROR)
        self.records: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.records.append(self.format(record))


def main() -> None:
    for module, name, value in LIMITS:
        assert hasattr(module, name), name
        setattr(module, name, value)
    errors, loop = Errors(), asyncio.new_event_loop()
    logging.basicConfig(level=logging.ERROR, handlers=[errors])

    def test_one_input(data: bytes) -> None:
        headers.decode.cache_clear()
        loop.run_until_complete(run(data))
        assert not errors.records, errors.records[0]

    if sys.argv[1:2] == ["--replay"]:
        for path in Path(sys.argv[2]).iterdir():
            test_one_input(path.read_bytes())
        return
    import atheris

    instrument(atheris)
    atheris.Setup(sys.argv, test_one_input)
    atheris.Fuzz()


def instrument(atheris: Any) -> None:
    """Add coverage feedback to the server and the HPACK decoder."""
    for function in gc.get_objects():
        if inspect.isfunction(function) and str(function.__module__).startswith(INSTRUMENTED):
            atheris.instrument_func(function)


if __name__ == "__main__":
    main()
