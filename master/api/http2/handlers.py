"""The built-in HTTP/2 transport for scheduler and agent streams.

Unlike `master.api.grpc_streams`, it needs no task per stream. The stream handler is called as
frames are parsed, and each link's queue is written at the end of the loop iteration.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial

from master.api.http2 import frames
from master.api.http2.flusher import Flusher
from master.api.http2.stream import Stream
from master.api.runtime.batch_encoding import MAX_BATCH_BYTES, MAX_BATCH_ITEMS
from master.api.runtime.link import Link
from master.api.runtime.shell import Shell
from master.api.stream_handler import StreamHandler, Streams
from mesos_py.errors import MesosPyError, NotLeader, Unavailable
from mesos_py.security.caller import Caller
from mesos_py.security.guard import Guard
from mesos_py.transport import rpc


def trailer_of(error: BaseException) -> bytes:
    """Encode an exception as gRPC trailers."""
    code, details, metadata = rpc.to_status(error)
    number: int = code.value[0]
    return frames.trailer(number, details, metadata)


class StreamAdapter:
    """An adapter between one HTTP/2 stream and a `StreamHandler`.

    While leadership is unconfirmed, incoming messages wait in `_backlog` and flow control throttles
    the peer. Use only from the event loop thread.
    """

    __slots__ = (
        "_backlog",
        "_binding",
        "_caller",
        "_closed",
        "_dirty",
        "_eof_pending",
        "_flusher",
        "_idle",
        "_stream",
        "_untrack",
    )

    def __init__(self, stream: Stream, flusher: Flusher, guard: Guard, caller: Caller) -> None:
        self._caller = caller
        self._stream = stream
        self._flusher = flusher
        # Set by `begin`.
        self._binding: tuple[StreamHandler, Link] | None = None
        self._backlog: deque[bytes] | None = None
        # `_eof_pending`: the peer half-closed the stream while messages were still in the backlog.
        self._dirty = self._closed = self._eof_pending = False
        # Whether the link's queue is known to be open and empty.
        self._idle = False
        self._untrack = guard.track(caller, self._revoked)

    # --- Setup -----------------------------------------------------------------------------------

    def begin(self, handler: StreamHandler) -> None:
        """Attach the stream to the current term's handler."""
        link = handler.links.open(self._stream.connection.peer, self.cut)
        handler.attach(link, self._caller)
        link.queue.on_some = self._schedule_flush
        handler.links.set_sender(link, self)
        self._binding, self._idle = (handler, link), True

    def begin_when_leading(
        self, wait_for_streams: Callable[[], Awaitable[Streams]], agent: bool
    ) -> Coroutine[None, None, None]:
        """Return a coroutine that waits for an imminent term, or finishes with NotLeader."""
        # The first message is often in the same read as the headers, before a task can start.
        self._backlog = deque()
        return self._wait_for_term(wait_for_streams, agent)

    async def _wait_for_term(
        self, wait_for_streams: Callable[[], Awaitable[Streams]], agent: bool
    ) -> None:
        try:
            streams = await wait_for_streams()
        except NotLeader as error:
            self._finish_with(error)
            return
        if not self._closed:
            handler = streams.agents if agent else streams.schedulers
            self.begin(handler)
            await self._catch_up(handler)

    # --- Receiving -------------------------------------------------------------------------------

    def received(self, message: bytes) -> bool:
        if self._backlog is not None:
            self._backlog.append(message)
            return False
        if self._binding is None:
            return True  # The stream has ended.
        handler, link = self._binding
        if not handler.shell.lease.is_valid():
            self._backlog = deque([message])
            _retain(asyncio.create_task(self._catch_up(handler)))
            return False
        handler.handle_message(link, message)
        return True

    async def _catch_up(self, handler: StreamHandler) -> None:
        """Process the backlog once the leader lease is valid."""
        lease, fair_queue = handler.shell.lease, handler.shell.fair_queue
        while self._backlog and not self._closed:
            if not lease.is_valid() and not await lease.wait():
                self._schedule_flush()
                return
            if self._binding is None:
                break  # The stream ended during the wait.
            message = self._backlog.popleft()
            await fair_queue.take(partial(self._dispatch, *self._binding, message))
            self._stream.release(message)
        self._backlog = None
        if self._eof_pending:
            self._handle_eof()

    def _dispatch(self, handler: StreamHandler, link: Link, message: bytes) -> bool:
        """Decode a batch from the backlog and pass it to the handler, which rechecks the lease."""
        if self._closed:
            return True
        try:
            batch = handler.parse(message)
        except Exception:
            handler.handle_read_error(link)
        else:
            handler.handle_batch(link, batch, handler.shell.rearm_soon)
        return True

    def half_closed(self) -> None:
        if self._backlog is not None:
            # Process the backlog first; it may contain a TEARDOWN.
            self._eof_pending = True
        else:
            self._handle_eof()

    def _handle_eof(self) -> None:
        if self._binding is not None:
            handler, link = self._binding
            handler.handle_eof(link)
        else:
            self._finish(frames.OK)

    def gone(self) -> None:
        self._end()

    # --- Sending ---------------------------------------------------------------------------------

    def try_send(self, events: bytes) -> bool:
        stream, binding = self._stream, self._binding
        if not self._idle or binding is None or not stream.ready:
            return False
        stream.send(events + binding[0].tail)
        return True

    def _schedule_flush(self) -> None:
        self._idle = False
        if not self._dirty:
            self._dirty = True
            self._flusher.add(self)

    def writable(self) -> None:
        self._schedule_flush()

    def flush(self) -> None:
        self._dirty = False
        if self._binding is None:
            return
        handler, link = self._binding
        queue, stream, shell = link.queue, self._stream, handler.shell
        if not shell.lease.is_valid():
            if shell.lease.ended.is_set():
                self._finish_with(handler.closing_error())
            else:
                _retain(asyncio.create_task(self._flush_later(shell)))
            return
        while len(queue):
            if not stream.ready:
                stream.connection.wait(stream)
                return
            stream.send(b"".join(queue.take(MAX_BATCH_ITEMS, MAX_BATCH_BYTES)) + handler.tail)
        if queue.closed is not None:
            overflow = queue.overflow
            self._finish_with(Unavailable(overflow) if overflow else handler.closing_error())
        else:
            self._idle = True

    async def _flush_later(self, shell: Shell) -> None:
        await shell.lease.wait()
        self._schedule_flush()

    # --- Closing ---------------------------------------------------------------------------------

    def cut(self) -> None:
        """Reset the stream because the peer is too slow or a write failed."""
        self._stream.reset()
        self._end()

    def _revoked(self, error: MesosPyError) -> None:
        self._finish(trailer_of(error))

    def _finish_with(self, error: MesosPyError | None) -> None:
        if error is None:
            self._finish(frames.OK)
        else:
            # The end of a term must not count against the peer's reset budget.
            self._stream.answered = True
            self._finish(trailer_of(error))

    def _finish(self, trailer: bytes) -> None:
        self._stream.finish(trailer)
        self._end()

    def _end(self) -> None:
        if self._closed:
            return
        self._closed = True
        self._untrack()
        self._untrack = lambda: None
        if self._binding is None:
            return
        # The link refers to this adapter. Break the cycle, because full collections are rare.
        (handler, link), self._binding = self._binding, None
        handler.disconnect(link, handler.shell.rearm_soon)


# The event loop holds only weak references to tasks.
_tasks: set[asyncio.Task[None]] = set()


def _retain(task: asyncio.Task[None]) -> None:
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
