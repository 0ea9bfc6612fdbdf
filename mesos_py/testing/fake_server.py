"""The threaded gRPC server underlying `FakeMaster` and `FakeAgent`."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from types import TracebackType
from typing import Any, Protocol

import grpc.aio

from mesos_py.errors import MesosPyError, Unavailable
from mesos_py.testing.loop_thread import PATIENCE_S, Log, LoopThread
from mesos_py.transport import rpc


class _HasType(Protocol):
    @property
    def type(self) -> int: ...


class Stream:
    """A client's stream and its opening call. Use it only on the server's event loop."""

    def __init__(self, call: Any) -> None:
        self.call = call
        # The standby position last sent to the client.
        self.told: int | None = None
        self.queue: asyncio.Queue[Any] = asyncio.Queue()


class FakeServer[Call: _HasType, Event](ABC):
    """Base class of scriptable fakes that record calls and send events.

    Unless noted, public methods are for the test's thread and block until they take effect.
    """

    def __init__(self, name: str) -> None:
        # If set, new streams are rejected with this event or error.
        self.refusal: Event | MesosPyError | None = None
        # If true, accept streams but never respond to SUBSCRIBE.
        self.silent = False
        self._name = name
        self._thread: LoopThread | None = None
        self._server: grpc.aio.Server | None = None
        self._log = Log()
        self._subscriptions = Log()
        self._current: Stream | None = None
        # Standby streams, in order of promotion.
        self._waiting: list[Stream] = []

    # --- Lifecycle -------------------------------------------------------------------------------

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.stop_server()
        self._loop.close()

    def _enter(self) -> None:
        self._thread = LoopThread(self._name)
        self.start_server()

    def stop_server(self) -> None:
        """Simulate a crash: close all streams and stop listening."""
        self._loop.wait(self._stop())

    def start_server(self) -> None:
        """Start or restart the server at the same address."""
        self._loop.wait(self._start())

    async def _start(self) -> None:
        server = rpc.new_server()
        self._bind(server)
        await server.start()
        self._server = server

    async def _stop(self) -> None:
        server, self._server = self._server, None
        if server is not None:
            await server.stop(None)

    @property
    def _loop(self) -> LoopThread:
        if self._thread is None:
            raise AssertionError(f"use the {self._name} in a `with` block")
        return self._thread

    # --- Received calls --------------------------------------------------------------------------

    @property
    def calls(self) -> list[Call]:
        """All calls received so far, including SUBSCRIBE."""
        return self._log.all()

    def forget_calls(self) -> None:
        """Clear the recorded calls."""
        self._log.clear()

    def wait_for(self, kind: int, count: int = 1, timeout_s: float = PATIENCE_S) -> list[Call]:
        """Wait for `count` calls of type `kind` and return them, or raise AssertionError."""
        return self._log.wait(lambda call: call.type == kind, count, timeout_s)

    def wait_for_subscription(self, count: int = 1, timeout_s: float = PATIENCE_S) -> None:
        """Wait until a total of `count` streams have received SUBSCRIBED."""
        self._subscriptions.wait(lambda _: True, count, timeout_s)

    # --- Events ----------------------------------------------------------------------------------

    def send(self, *events: Event) -> None:
        """Send events as one batch on the current stream."""
        self._loop.do(lambda: self._put(self._batch(list(events))))

    def cut(self, error: MesosPyError | None = None) -> None:
        """Abort the current stream with `error`, by default Unavailable."""
        self._loop.do(
            lambda: self._put(error or Unavailable(f"the {self._name} aborted the stream"))
        )

    def end(self) -> None:
        """Close the current stream normally."""
        self._loop.do(lambda: self._put(None))

    def end_with(self, event: Event) -> None:
        """Send a final event and close the current stream."""

        def put() -> None:
            self._put(self._batch([event]))
            self._put(None)

        self._loop.do(put)

    def reply(self, *events: Event) -> None:
        """Send events from the server's event loop, if there is a stream. For subclasses."""
        if self._current is not None:
            self._current.queue.put_nowait(self._batch(list(events)))

    def _put(self, item: Any) -> None:
        if self._current is None:
            raise AssertionError("no client is subscribed")
        self._current.queue.put_nowait(item)

    # ---- For subclasses: on the fake's loop ----------------------------------

    @abstractmethod
    def _bind(self, server: grpc.aio.Server) -> None:
        """Register the gRPC service and bind its address."""

    @abstractmethod
    def _batch(self, events: list[Event]) -> Any:
        """Wrap events in the service's batch message."""

    @abstractmethod
    def _answer(self, call: Call) -> list[Event]:
        """Return the events that respond to a SUBSCRIBE call."""

    def _on_call(self, call: Call) -> None:
        """Handle a call that follows SUBSCRIBE."""

    def _on_subscribed(self) -> None:
        """Handle a new subscription, after its response was sent."""

    def _is_standby(self, call: Call) -> bool:
        """Return whether the stream opened by `call` should become a standby."""
        return False

    def _notify_standbys(self) -> None:
        """Send new positions to the standby streams after the queue has changed."""

    def _on_standby_call(self, stream: Stream, call: Call) -> None:
        """Handle a call from a standby stream."""

    def _end_after(self, call: Call) -> bool:
        """Return whether to close the stream after this call."""
        return False

    async def serve(self, requests: AsyncIterator[Any], context: Any) -> AsyncIterator[Any]:
        """Serve one stream until it ends. Called by gRPC."""
        first = await anext(requests, None)
        if first is None:
            return  # the client closed the stream before subscribing
        for call in first.calls:
            self._log.add(call)
        if isinstance(self.refusal, MesosPyError):
            await rpc.abort(context, self.refusal)
        if self.refusal is not None:
            yield self._batch([self.refusal])
            return
        stream = Stream(first.calls[0])
        waits = self._is_standby(stream.call)
        if waits:
            self._waiting.append(stream)
            self._notify_standbys()
        else:
            self._current = stream
        reader = asyncio.create_task(self._read(requests, stream))
        try:
            if not self.silent and not waits:
                yield self._batch(self._answer(first.calls[0]))
                self._subscriptions.add(stream)
                self._on_subscribed()
            while (item := await stream.queue.get()) is not None:
                if isinstance(item, MesosPyError):
                    await rpc.abort(context, item)
                yield item
        finally:
            self._on_stream_closed(stream)
            reader.cancel()
            await asyncio.gather(reader, return_exceptions=True)

    def _on_stream_closed(self, stream: Stream) -> None:
        """Remove a closed stream, and promote the next standby if it was the active one."""
        if stream in self._waiting:
            self._waiting.remove(stream)
            self._notify_standbys()
        if self._current is not stream:
            return
        self._current = None
        # Do not promote while the server is stopping.
        if self._waiting and self._server is not None:
            following = self._current = self._waiting.pop(0)
            following.queue.put_nowait(self._batch(self._answer(following.call)))
            self._subscriptions.add(following)
            self._on_subscribed()
            self._notify_standbys()

    async def _read(self, requests: AsyncIterator[Any], stream: Stream) -> None:
        async for batch in requests:
            for call in batch.calls:
                self._log.add(call)
                if stream in self._waiting:
                    self._on_standby_call(stream, call)
                    continue
                self._on_call(call)
                if self._end_after(call):
                    stream.queue.put_nowait(None)
        # The peer has closed its side.
        stream.queue.put_nowait(None)


__all__ = ["FakeServer"]
