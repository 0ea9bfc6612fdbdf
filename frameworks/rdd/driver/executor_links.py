"""The driver's gRPC server for executor links and block fetches.

The server runs its own event loop on a thread. Its public methods are thread-safe.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
import threading
from collections.abc import AsyncIterator, Coroutine, Iterable, Iterator, Sequence
from concurrent.futures import Future
from typing import Any, Final, Protocol, TypeVar

import grpc
import grpc.aio

from frameworks.rdd.protocol import transport, wire
from frameworks.rdd.protocol.block_channels import Channels
from frameworks.rdd.protocol.block_files import FileRange
from frameworks.rdd.protocol.messages import BlockId, FromDriver, FromExecutor, Hello
from frameworks.rdd.protocol.version import version_mismatch
from mesos_py.base.address import readable_peer
from mesos_py.errors import MesosPyError, Unavailable
from mesos_py.pools.job_certificate import JobCertificate
from mesos_py.telemetry import logs
from mesos_py.transport import rpc
from mesos_py.transport.driver_threads import ignore_foreign_completions

T = TypeVar("T")

_GRACE_S: Final = 1.0
_START_S: Final = 30.0
_log = logs.get("rdd.link")


class LinkHandler(Protocol):
    """Receives executor events on the link thread. Methods must not block."""

    def joined(self, hello: Hello) -> str:
        """Accept an executor by returning "", or reject it by returning the reason."""
        ...

    def on_message(self, executor_id: str, message: FromExecutor) -> None: ...

    def on_disconnect(self, executor_id: str, reason: str) -> None:
        """Handle a disconnection. Called once per accepted executor, unless the link stops
        first.
        """
        ...


class _Peer:
    """The send queue and state of one executor's stream."""

    def __init__(self) -> None:
        self.queue: list[FromDriver] = []
        self.wakeup = asyncio.Event()
        self.closing = ""
        self.refusal = ""
        # Set on registration.
        self.executor_id = ""
        self.address = ""

    def add(self, messages: Sequence[FromDriver]) -> None:
        self.queue.extend(messages)
        self.wakeup.set()

    def close(self, reason: str) -> None:
        self.closing = self.closing or reason
        self.wakeup.set()


class _Blocks(wire.BlockService):
    def __init__(self, secret: str) -> None:
        super().__init__(secret)
        # Block -> content, or (path, start, size) of a file range.
        self.blocks: dict[BlockId, bytes | tuple[str, int, int]] = {}

    def find(self, block: BlockId) -> tuple[int, Iterator[bytes | memoryview]] | None:
        content = self.blocks.get(block)
        if content is None:
            return None
        if isinstance(content, bytes):
            return len(content), wire.split_content(content)
        path, start, size_bytes = content
        try:
            with io.FileIO(path) as file:
                return size_bytes, FileRange(file.fileno(), size_bytes, start)
        except OSError as error:
            _log.warning("cannot open added file", path=path, error=error)
            return None


class Link:
    """The server that executors connect to. Also implements `BlockServer`."""

    def __init__(
        self, secret: str, handler: LinkHandler, tls: JobCertificate | None = None
    ) -> None:
        self._secret = wire.check_secret(secret)
        self._handler = handler
        self._blocks = _Blocks(secret)
        self._peers: dict[str, _Peer] = {}
        self._tls = tls
        self._channels = Channels(lambda address: transport.open_channel(address, tls))
        self._address = ""
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        self._fetches: set[asyncio.Task[Any]] = set()
        # Messages from other threads that the event loop has yet to dispatch.
        self._lock = threading.Lock()
        self._outbox: list[tuple[str, FromDriver]] = []
        self._stopped = False
        # The most recent protocol version mismatch, or "".
        self.version_error = ""

    # --- any thread ------------------------------------------------------------------------------

    @property
    def address(self) -> str:
        return self._address

    def start(self, ip: str, host: str, port: int) -> None:
        """Listen on `ip` and `port` (0 for any), and advertise `host` to executors.

        Blocks until the server is ready. Raises PortInUse, or InvalidValue for a bad address.
        """
        ready: Future[None] = Future()
        self._thread = threading.Thread(
            target=self._run, args=(ready, ip, host, port), name="rdd-link", daemon=True
        )
        self._thread.start()
        try:
            ready.result(_START_S)
        except BaseException:
            self.stop()
            raise

    def send(self, executor_id: str, message: FromDriver) -> None:
        """Send a message to an executor, in order. Does nothing if it is not connected."""
        with self._lock:
            wake = not self._outbox
            self._outbox.append((executor_id, message))
        if wake:
            self._call(self._flush_outbox)

    def disconnect(self, executor_id: str, reason: str) -> None:
        """Close an executor's stream after flushing its queued messages."""
        self._call(lambda: self._disconnect(executor_id, reason))

    def put(self, block: BlockId, content: bytes) -> None:
        self._blocks.blocks[block] = content

    def put_file(self, block: BlockId, path: str, start: int, size_bytes: int) -> None:
        self._blocks.blocks[block] = (path, start, size_bytes)

    def remove(self, blocks: Iterable[BlockId]) -> None:
        for block in blocks:
            self._blocks.blocks.pop(block, None)

    def fetch(self, address: str, block: BlockId) -> Future[bytes]:
        """Fetch a whole block from an executor. The future fails with Unavailable."""
        future: Future[bytes] = Future()
        if not self._call(lambda: self._spawn(self._fetch(address, block), future)):
            future.set_exception(Unavailable("the link is closed", address=address))
        return future

    def stop(self) -> None:
        """Close all streams and stop the server. Idempotent."""
        with self._lock:
            first, self._stopped = not self._stopped, True
        if first and (loop := self._loop) is not None:
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(self._shutdown.set)
        thread = self._thread
        if thread is not None and thread is not threading.current_thread():
            thread.join()

    # --- link thread -----------------------------------------------------------------------------

    def _call(self, what: Any) -> bool:
        with self._lock:
            loop = None if self._stopped else self._loop
            if loop is None:
                return False
            loop.call_soon_threadsafe(what)
        return True

    def _run(self, ready: Future[None], ip: str, host: str, port: int) -> None:
        try:
            asyncio.run(self._serve(ready, ip, host, port))
        except BaseException as error:
            if not ready.done():
                ready.set_exception(error)
            else:
                _log.exception("executor link server failed")

    async def _serve(self, ready: Future[None], ip: str, host: str, port: int) -> None:
        asyncio.get_running_loop().set_exception_handler(ignore_foreign_completions)
        self._shutdown = asyncio.Event()
        server = rpc.new_server()
        handlers: wire.Handlers = {
            wire.CONNECT: grpc.stream_stream_rpc_method_handler(self._connect),
            **self._blocks.handlers(),
        }
        server.add_generic_rpc_handlers(
            (grpc.method_handlers_generic_handler(wire.SERVICE, handlers),)
        )
        bound = transport.bind(server, ip, port, self._tls)
        await server.start()
        self._address = wire.address(host, bound)
        with self._lock:
            self._loop = asyncio.get_running_loop()
            if self._stopped:
                self._shutdown.set()
        ready.set_result(None)
        try:
            await self._shutdown.wait()
        finally:
            with self._lock:
                # Reject new calls, then let those already scheduled run.
                self._loop = None
            await asyncio.sleep(0)
            for peer in self._peers.values():
                peer.close("the driver's context was stopped")
            for task in self._fetches:
                task.cancel()
            if self._fetches:
                await asyncio.wait(self._fetches)
            await server.stop(_GRACE_S)
            await self._channels.close()

    def _flush_outbox(self) -> None:
        with self._lock:
            messages, self._outbox = self._outbox, []
        for executor_id, message in messages:
            if (peer := self._peers.get(executor_id)) is not None:
                peer.add((message,))

    def _disconnect(self, executor_id: str, reason: str) -> None:
        if (peer := self._peers.get(executor_id)) is not None:
            peer.close(reason)

    async def _connect(
        self, requests: AsyncIterator[bytes], context: grpc.aio.ServicerContext[bytes, bytes]
    ) -> None:
        """Serve one executor's stream until either side closes it."""
        if not wire.is_authenticated(context, self._secret):
            await wire.refuse(context)
        if mismatch := version_mismatch(executor=wire.peer_version(context)):
            self.version_error = mismatch
            _log.error(
                "rejecting incompatible executor",
                peer=readable_peer(context.peer()),
                reason=mismatch,
            )
            await context.abort(grpc.StatusCode.FAILED_PRECONDITION, mismatch)
        peer = _Peer()
        writer = asyncio.create_task(self._write(peer, context))
        reader = asyncio.create_task(self._read(peer, requests))
        try:
            # gRPC cancels this when the peer is gone.
            await asyncio.wait({reader, writer}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            reason = peer.closing or _reason(reader) or _reason(writer)
            for task in (reader, writer):
                task.cancel()
            await asyncio.wait({reader, writer})
            if peer.executor_id:
                del self._peers[peer.executor_id]
                if not self._shutdown.is_set():
                    self._handler.on_disconnect(peer.executor_id, reason or "its link broke")
                await self._channels.forget(peer.address)
        if peer.refusal:
            await context.abort(grpc.StatusCode.PERMISSION_DENIED, peer.refusal)

    async def _read(self, peer: _Peer, requests: AsyncIterator[bytes]) -> None:
        decoder = wire.FrameDecoder()
        async for piece in requests:
            for record in decoder.add(piece):
                if peer.executor_id:
                    self._handler.on_message(peer.executor_id, record)
                    continue
                peer.refusal = self._register(record, peer)
                if peer.refusal:
                    return
                peer.executor_id, peer.address = record.executor_id, record.block_address

    def _register(self, record: Any, peer: _Peer) -> str:
        """Register an executor from its first message; return the rejection reason, or ""."""
        if not isinstance(record, Hello):
            return "the first message must be Hello"
        if record.executor_id in self._peers:
            return f"executor {record.executor_id} is already connected"
        # Register first, because the handler may send immediately.
        self._peers[record.executor_id] = peer
        if refusal := self._handler.joined(record):
            del self._peers[record.executor_id]
        return refusal

    async def _write(self, peer: _Peer, context: grpc.aio.ServicerContext[bytes, bytes]) -> None:
        while True:
            await peer.wakeup.wait()
            peer.wakeup.clear()
            queue, peer.queue = peer.queue, []
            if queue:
                for piece in wire.encode_frames(queue):
                    await context.write(piece)
            if peer.closing:
                return

    def _spawn(self, work: Coroutine[Any, Any, T], future: Future[T]) -> None:
        if not future.set_running_or_notify_cancel():
            work.close()
            return
        task = asyncio.ensure_future(work)
        self._fetches.add(task)

        def done(ended: asyncio.Task[T]) -> None:
            self._fetches.discard(ended)
            if ended.cancelled():
                future.set_exception(Unavailable("the link is closed"))
            elif (error := ended.exception()) is not None:
                future.set_exception(error)
            else:
                future.set_result(ended.result())

        task.add_done_callback(done)

    async def _fetch(self, address: str, block: BlockId) -> bytes:
        try:
            async with self._channels.borrow(address) as channel:
                parts = [part async for part in wire.fetch(channel, self._secret, block, address)]
        except Unavailable:
            raise
        except MesosPyError as error:
            raise Unavailable(error.message, address=address) from None
        return b"".join(parts)


def _reason(task: asyncio.Task[None]) -> str:
    """Describe why a stream task finished; return "" if it is running or was cancelled."""
    if not task.done() or task.cancelled():
        return ""
    error = task.exception()
    return f"its link broke: {error}" if error is not None else "it closed its link"
