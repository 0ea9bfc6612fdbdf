"""The client's connections to its workers, which share one I/O thread."""

from __future__ import annotations

import asyncio
import codecs
import contextlib
import hmac
import itertools
import os
import secrets
import ssl
import sys
import threading
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from mesos_py.futures import wire
from mesos_py.futures.wire import Frame, Kind

_CONNECT_S: Final = 10.0
_STREAMS: Final[dict[int, str]] = {Kind.STDOUT: "stdout", Kind.STDERR: "stderr"}

# The last frame of a message, and the data of all its frames.
Reply = tuple[Frame, list[bytes]]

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

    Attributes:
        problem: Why the latest attempt to connect failed, or "".
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        received: Callable[[list[Reply]], None],
        closed: Callable[[], None],
    ) -> None:
        self.client_token, self.worker_token = secrets.token_hex(), secrets.token_hex()
        self.problem = ""
        self._loop = loop
        self._received = received
        self._closed = closed
        self._outbox: asyncio.Queue[Iterable[Frame]] = asyncio.Queue()
        self._replies: list[Reply] = []
        self._task: asyncio.Task[None] | None = None

    def open(self, hosts: Sequence[str], port: int, tls: ssl.SSLContext | None) -> None:
        """Try the addresses in turn until one answers or the link is closed. Idempotent."""

        def start() -> None:
            self._task = self._task or self._loop.create_task(self._run(hosts, port, tls))

        self._loop.call_soon_threadsafe(start)

    def send(self, frames: Iterable[Frame]) -> None:
        self._loop.call_soon_threadsafe(self._outbox.put_nowait, frames)

    def close(self) -> None:
        self._loop.call_soon_threadsafe(lambda: self._task and self._task.cancel())

    async def _run(self, hosts: Sequence[str], port: int, tls: ssl.SSLContext | None) -> None:
        name = wire.TLS_NAME if tls else None
        for attempt, host in enumerate(itertools.cycle(hosts)):
            with contextlib.ExitStack() as stack:
                try:
                    async with asyncio.timeout(_CONNECT_S):
                        reader, writer = await asyncio.open_connection(
                            host, port, ssl=tls, server_hostname=name, limit=wire.CHUNK_BYTES
                        )
                        _writers.add(writer)
                        stack.callback(writer.transport.abort)
                        stack.callback(_writers.discard, writer)
                        await self._authenticate(reader, writer)
                except (EOFError, OSError, UnicodeError) as error:
                    self.problem = f"cannot connect to {host}:{port}: {error!r}"
                else:
                    self.problem = ""
                    stack.callback(self._loop.call_soon, self._closed)
                    stack.callback(self._loop.create_task(self._write(writer)).cancel)
                    with contextlib.suppress(EOFError, OSError):
                        await self._read(reader)
                    return
            # Retry, because the task is reported as running before the worker listens on its port.
            await asyncio.sleep(min(0.005 + 0.002 * attempt, 0.5))

    async def _authenticate(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        writer.write(self.client_token.encode())
        given = await reader.readexactly(len(self.worker_token))
        if not hmac.compare_digest(given, self.worker_token.encode()):
            raise ConnectionError("another program answered")
        if connection := writer.get_extra_info("socket"):
            wire.keep_alive(connection)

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
        chunks: dict[int, list[bytes]] = {}
        while True:
            frame = await wire.read_frame(reader)
            if frame.kind in _STREAMS:
                # Ignore errors, because the client's stdout or stderr may be closed or None.
                with contextlib.suppress(Exception):
                    stream = getattr(sys, _STREAMS[frame.kind])
                    stream.write(decoders[frame.kind].decode(frame.data))
                    stream.flush()
                continue
            chunks.setdefault(frame.kind, []).append(frame.data)
            if not frame.more:
                if not self._replies:
                    self._loop.call_soon(self._deliver)
                self._replies.append((frame, chunks.pop(frame.kind)))
                if frame.kind != Kind.RETURNED:
                    chunks.clear()

    def _deliver(self) -> None:
        replies, self._replies = self._replies, []
        self._received(replies)
