"""The threading model shared by the scheduler and executor drivers.

Each driver has two daemon threads. One runs the connection on an asyncio loop. The other runs the
callbacks, so that a slow callback does not delay heartbeats.
"""

from __future__ import annotations

import asyncio
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any, Final, Generic, TypeVar

from mesos_py.telemetry import logs

log = logs.get("driver")
Item = TypeVar("Item")

# Reading pauses when this many events are waiting for callbacks.
MAX_WAITING: Final = 50_000
# How long run() waits for a callback in progress when it is interrupted.
INTERRUPTED_S: Final = 10.0


class CallbackDriver(ABC, Generic[Item]):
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
        await self._link()

    def _run_callbacks(self) -> None:
        self._callback_thread = threading.get_ident()
        try:
            while (batch := self._inbox.get()) is not None:
                if not self._stopping:
                    self._call_guarded(self._dispatch, batch)
                self._mark_dispatched(len(batch))
            if not self._stopping:
                self._call_guarded(self._link_ended, self._failure)
        finally:
            self._callback_thread = None
            self._ended.set()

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
