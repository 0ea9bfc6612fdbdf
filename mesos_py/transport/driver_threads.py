"""The threading model shared by the scheduler and executor drivers.

Each driver has two daemon threads. One runs the connection on an asyncio loop. The other runs the
callbacks, so that a slow callback does not delay heartbeats.
"""

from __future__ import annotations

import asyncio
import heapq
import itertools
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from queue import Empty, SimpleQueue
from typing import Any, Final

from mesos_py.telemetry import logs

log = logs.get("driver")

# Reading pauses when this many events are waiting for callbacks.
MAX_WAITING: Final = 50_000
# How long run() waits for a callback in progress when it is interrupted.
INTERRUPTED_S: Final = 10.0
# The longest single wait, because very large timeouts overflow.
_MAX_WAIT_S: Final = 3600.0


def ignore_foreign_completions(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Handle an event loop's exceptions, ignoring harmless errors from gRPC's shared poller.

    grpc.aio has one completion queue per process, and every event loop polls it. A loop can lose
    the race for an event, or receive an event for another driver's loop that has already closed.
    """
    error = context.get("exception")
    if "PollerCompletionQueue" in context.get("message", "") and (
        isinstance(error, BlockingIOError) or str(error) == "Event loop is closed"
    ):
        return
    loop.default_exception_handler(context)


class CallbackDriver[Item](ABC):
    """Base class that manages a driver's connection thread and callback thread."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._inbox: SimpleQueue[list[Item] | None] = SimpleQueue()
        # No lock is needed: the connection thread writes the first, the callback thread the second.
        self._enqueued = 0
        self._done = 0
        self._started = threading.Lock()
        self._ended = threading.Event()
        self._failure: BaseException | None = None
        # Once set, no more callbacks run.
        self._stopping = False
        self._callback_thread: int | None = None
        self._after_callback: list[Callable[[], None]] = []
        # A heap of (monotonic time, sequence number, function), guarded by `_timers_lock`.
        self._timers: list[tuple[float, int, Callable[[], object]]] = []
        self._timers_lock = threading.Lock()
        self._timer_numbers = itertools.count()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._drained: asyncio.Event | None = None

    # --- Public API ------------------------------------------------------------------------------

    def start(self) -> None:
        """Start the driver in the background. Raises RuntimeError if it was already started."""
        if not self._started.acquire(blocking=False):
            raise RuntimeError("a driver can only be started once")
        for part, work in (("link", self._run_link), ("callbacks", self._run_callbacks)):
            threading.Thread(target=work, name=f"{self._name} {part}", daemon=True).start()

    def join(self, timeout_s: float | None = None) -> bool:
        """Wait for the driver to end. Return True, or False if `timeout_s` expires first.

        Re-raises the callback exception or connection error that ended the driver. Raises
        RuntimeError if called before `start` or from a callback.
        """
        if threading.get_ident() == self._callback_thread:
            raise RuntimeError("join() inside a callback would deadlock")
        if not self._started.locked():
            raise RuntimeError("the driver was not started")
        if not self._ended.wait(timeout_s):
            return False
        if self._failure is not None:
            raise self._failure
        return True

    def run(self) -> None:
        """Start the driver and block until it ends.

        KeyboardInterrupt stops the driver and is re-raised.
        """
        self.start()
        try:
            self.join()
        except KeyboardInterrupt:
            self._interrupted()
            self._ended.wait(INTERRUPTED_S)
            raise

    # ---- For subclasses ------------------------------------------------------

    @abstractmethod
    async def _link(self) -> None:
        """Run the connection, passing event batches to `_enqueue`. Raise fatal errors."""

    @abstractmethod
    def _dispatch(self, batch: list[Item]) -> None:
        """Run the callbacks for a batch, stopping early if `_stopping` is set."""

    @abstractmethod
    def _cut(self) -> None:
        """Close the connection after a callback has raised. Runs on the callback thread."""

    @abstractmethod
    def _interrupted(self) -> None:
        """Stop the driver after a KeyboardInterrupt in `run`."""

    def _link_ended(self, error: BaseException | None) -> None:
        """Make a final callback after the connection has ended and all events are delivered.

        Not called if the user stopped the driver or a callback raised.
        """

    async def _enqueue(self, batch: list[Item]) -> None:
        """Queue a batch for the callback thread, waiting while the backlog is full."""
        assert self._drained is not None
        self._enqueued += len(batch)
        self._inbox.put(batch)
        while self._enqueued - self._done >= MAX_WAITING and not self._stopping:
            self._drained.clear()
            await self._drained.wait()

    def _run_or_defer(self, work: Callable[[], None]) -> None:
        """Run `work` now or, from a callback, after it returns and its update is acknowledged."""
        if threading.get_ident() == self._callback_thread:
            self._after_callback.append(work)
        else:
            work()

    def _schedule(self, delay_s: float, function: Callable[[], object]) -> None:
        """Run `function` on the callback thread after a delay."""
        with self._timers_lock:
            timer = (time.monotonic() + delay_s, next(self._timer_numbers), function)
            heapq.heappush(self._timers, timer)
        self._inbox.put([])  # Wakes the callback thread.

    def _run_deferred(self) -> None:
        """Run the work that `_run_or_defer` postponed."""
        while self._after_callback:
            self._after_callback.pop(0)()

    # ---- Threads -------------------------------------------------------------

    def _run_link(self) -> None:
        error: BaseException | None = None
        try:
            asyncio.run(self._link_main())
        except BaseException as raised:
            error = raised
        if error is not None and self._failure is None and not self._stopping:
            self._failure = error
        self._inbox.put(None)

    async def _link_main(self) -> None:
        self._drained = asyncio.Event()
        self._drained.set()
        self._loop = asyncio.get_running_loop()
        self._loop.set_exception_handler(ignore_foreign_completions)
        await self._link()

    def _run_callbacks(self) -> None:
        self._callback_thread = threading.get_ident()
        try:
            while (batch := self._next_batch()) is not None:
                if not self._stopping:
                    self._call_guarded(self._dispatch, batch)
                self._mark_dispatched(len(batch))
                if self._timers and not self._stopping:
                    self._call_guarded(self._run_timers, time.monotonic())
            if not self._stopping:
                self._call_guarded(self._link_ended, self._failure)
        finally:
            self._callback_thread = None
            self._ended.set()

    def _next_batch(self) -> list[Item] | None:
        """Wait for events. Return an empty batch when a timer is due, and None at shutdown."""
        with self._timers_lock:
            due_s = self._timers[0][0] if self._timers and not self._stopping else None
        if due_s is None:
            return self._inbox.get()
        try:
            return self._inbox.get(timeout=min(max(0.0, due_s - time.monotonic()), _MAX_WAIT_S))
        except Empty:
            return []

    def _run_timers(self, now_s: float) -> None:
        while not self._stopping:
            with self._timers_lock:
                if not self._timers or self._timers[0][0] > now_s:
                    return
                function = heapq.heappop(self._timers)[2]
            try:
                function()
            finally:
                self._run_deferred()

    def _call_guarded(self, callbacks: Callable[[Any], None], argument: Any) -> None:
        try:
            callbacks(argument)
        except BaseException as error:
            log.exception("stopping the driver because a callback failed")
            if self._failure is None:
                self._failure = error
            self._stopping = True
            self._cut()

    def _mark_dispatched(self, count: int) -> None:
        self._done += count
        loop, drained = self._loop, self._drained
        if loop is None or drained is None or drained.is_set():
            return
        if self._stopping or self._enqueued - self._done < MAX_WAITING:
            try:
                loop.call_soon_threadsafe(drained.set)
            except RuntimeError:
                pass  # the loop is closed


__all__ = ["CallbackDriver"]
