"""The client's connections to its workers, which share one I/O thread."""

from __future__ import annotations

import asyncio
import codecs
import contextlib
import hmac
import mmap
import os
import secrets
import ssl
import sys
import threading
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from mesos_py.errors import MesosPyError
from mesos_py.futures import wire
from mesos_py.futures.wire import Frame, Kind
from mesos_py.streams.keepalive import keep_alive
from mesos_py.streams.racing import first_of
from mesos_py.streams.relay import Detour

_CONNECT_S: Final = 10.0
_RETRY_S: Final = 0.5
_STREAMS: Final[dict[int, str]] = {Kind.STDOUT: "stdout", Kind.STDERR: "stderr"}

# The last frame of a message, and the data of all its frames.
Reply = tuple[Frame, list[bytes]]
# The streams of a connection, and whether it goes through the relay.
_Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter, bool]

_writers: set[asyncio.StreamWriter] = set()


def _disconnect_fork() -> None:
    """Close the worker connections that a forked child has inherited.

    Workers exit when their connection closes, so the child could keep them alive after the client
    has exited.
    """
    while _writers:
        connection = _writers.pop().get_extra_info("socket")
        if connection is not None and connection.fileno() >= 0:
            null = os.open(os.devnull, os.O_RDWR)
            os.dup2(null, connection.fileno(), inheritable=False)
            os.close(null)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_disconnect_fork)


class IoThread:
    """An event loop on a thread of its own."""

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        self._stop = asyncio.Event()
        self._thread = threading.Thread(target=self._run, name="futures I/O", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Close all connections and wait for the thread."""
        self.loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self.loop) as runner:
            runner.run(self._stop.wait())


class Link:
    """The connection to one worker. `received` and `closed` are called on the I/O thread.

    Both sides prove their identity with a token before anything is unpickled.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        received: Callable[[list[Reply]], None],
        closed: Callable[[], None],
    ) -> None:
        self.client_token, self.worker_token = secrets.token_hex(), secrets.token_hex()
        self._problems: dict[str, str] = {}
        self._loop = loop
        self._received = received
        self._closed = closed
        self._outbox: asyncio.Queue[Iterable[Frame]] = asyncio.Queue()
        self._replies: list[Reply] = []
        self._task: asyncio.Task[None] | None = None

    @property
    def problem(self) -> str:
        """Why the latest attempts to connect failed, or ""."""
        return "; ".join(self._problems.copy().values())

    def open(
        self,
        hosts: Sequence[str],
        port: int,
        tls: ssl.SSLContext | None,
        detour: Detour | None = None,
    ) -> None:
        """Try the addresses and the relay until one answers or the link is closed. Idempotent."""

        def start() -> None:
            self._task = self._task or self._loop.create_task(self._run(hosts, port, tls, detour))

        self._loop.call_soon_threadsafe(start)

    def send(self, frames: Iterable[Frame]) -> None:
        self._loop.call_soon_threadsafe(self._outbox.put_nowait, frames)

    def close(self) -> None:
        self._loop.call_soon_threadsafe(lambda: self._task and self._task.cancel())

    async def _run(
        self, hosts: Sequence[str], port: int, tls: ssl.SSLContext | None, detour: Detour | None
    ) -> None:
        with contextlib.ExitStack() as stack:
            # The worker accepts only one connection, so the routes can race.
            routes = []
            if detour is None or detour.relay.mode != "always":
                routes.append(self._directly(stack, hosts, port, tls))
            if detour is not None and detour.relay.mode != "never":
                routes.append(self._through_relay(stack, detour, tls))
            reader, writer, is_relayed = await first_of(*routes)
            if detour is not None:
                detour.relay.is_needed = is_relayed
            self._problems = {}
            stack.callback(self._loop.call_soon, self._closed)
            stack.callback(self._loop.create_task(self._write(writer)).cancel)
            with contextlib.suppress(EOFError, OSError):
                await self._read(reader)

    async def _directly(
        self,
        stack: contextlib.ExitStack,
        hosts: Sequence[str],
        port: int,
        tls: ssl.SSLContext | None,
    ) -> _Connection:
        attempt = 0
        while True:
            host = hosts[attempt % len(hosts)]
            try:
                where = {"host": host, "port": port, "happy_eyeballs_delay": 0.25}
                return *await self._connect(stack, tls, **where), False
            except (EOFError, OSError, UnicodeError) as error:
                self._problems["direct"] = f"cannot connect to {host}:{port}: {error!r}"
            # Retry, because the task is reported as running before the worker listens on its port.
            await asyncio.sleep(min(0.005 + 0.002 * attempt, _RETRY_S))
            attempt += 1

    async def _through_relay(
        self, stack: contextlib.ExitStack, detour: Detour, tls: ssl.SSLContext | None
    ) -> _Connection:
        relay = detour.relay
        while True:
            await asyncio.sleep(_CONNECT_S if relay.is_needed is False else _RETRY_S)
            try:
                with await relay.open(detour.request) as opened:
                    if not relay.is_needed and relay.mode != "always":
                        # The worker listens now. Give the direct route another turn, because a
                        # direct connection survives a restart of the master.
                        await asyncio.sleep(2 * _RETRY_S)
                    return *await self._connect(stack, tls, sock=opened.dup()), True
            except (EOFError, OSError, MesosPyError) as error:
                self._problems["relay"] = f"cannot connect through the master: {error}"

    async def _connect(
        self, owner: contextlib.ExitStack, tls: ssl.SSLContext | None, **where: Any
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        name = wire.TLS_NAME if tls else None
        with contextlib.ExitStack() as stack:
            async with asyncio.timeout(_CONNECT_S):
                reader, writer = await asyncio.open_connection(
                    **where, ssl=tls, server_hostname=name, limit=wire.CHUNK_BYTES
                )
                _writers.add(writer)
                stack.callback(writer.transport.abort)
                stack.callback(_writers.discard, writer)
                await self._authenticate(reader, writer)
            owner.push(stack.pop_all())
        return reader, writer

    async def _authenticate(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        writer.write(self.client_token.encode())
        given = await reader.readexactly(len(self.worker_token))
        if not hmac.compare_digest(given, self.worker_token.encode()):
            raise ConnectionError("another program answered")
        if connection := writer.get_extra_info("socket"):
            keep_alive(connection)

    async def _write(self, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while True:
                output = bytearray()
                for frame in await self._outbox.get():
                    output += frame.encode()
                    if len(output) >= wire.CHUNK_BYTES:
                        writer.write(output)
                        output = bytearray()
                        await writer.drain()
                writer.write(output)

    async def _read(self, reader: asyncio.StreamReader) -> None:
        decoders = {kind: codecs.getincrementaldecoder("utf-8")("replace") for kind in _STREAMS}
        # Buffer each kind of message separately, because an error can interrupt a partial result.
        chunks: dict[int, list[Any]] = {}
        while True:
            frame = await wire.read_frame(reader)
            if frame.kind in _STREAMS:
                # Ignore errors, because the client's stdout or stderr may be closed or None.
                with contextlib.suppress(Exception):
                    stream = getattr(sys, _STREAMS[frame.kind])
                    stream.write(decoders[frame.kind].decode(frame.data))
                    stream.flush()
                continue
            parts = chunks.setdefault(frame.kind, [])
            parts.append(_mapped(frame.data) if frame.more and len(parts) > 8 else frame.data)
            if not frame.more:
                if not self._replies:
                    self._loop.call_soon(self._deliver)
                self._replies.append((frame, chunks.pop(frame.kind)))
                if frame.kind != Kind.RETURNED:
                    chunks.clear()

    def _deliver(self) -> None:
        replies, self._replies = self._replies, []
        self._received(replies)


def _mapped(data: bytes) -> mmap.mmap:
    """Copy a chunk into memory that returns to the OS as soon as the chunk has been unpickled.

    malloc would keep the freed chunks, and a large result would need twice its size.
    """
    memory = mmap.mmap(-1, len(data), access=mmap.ACCESS_COPY)
    memory.write(data)
    return memory
