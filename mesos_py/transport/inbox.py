"""The queue of incoming events, and cross-thread wake-ups of its event loop."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable
from typing import Final

# Reading from the peer pauses when this many events are queued.
MAX_WAITING: Final = 50_000


class Inbox[Item]:
    """A single-consumer queue of event batches with backpressure. Not thread-safe."""

    def __init__(self) -> None:
        self._batches: deque[list[Item]] = deque()
        self._waiting = 0
        self._not_empty = asyncio.Event()
        self._not_full = asyncio.Event()
        self._stopped = False
        self._ended = False
        self._failure: BaseException | None = None

    def put(self, items: list[Item]) -> None:
        self._batches.append(items)
        self._waiting += len(items)
        self._not_empty.set()

    async def room(self) -> None:
        """Wait until the backlog is below MAX_WAITING or the inbox is closed."""
        while self._waiting >= MAX_WAITING and not (self._stopped or self._ended):
            self._not_full.clear()
            await self._not_full.wait()

    def quiet(self) -> None:
        """Stop `batches` without delivering the queued events."""
        self._stopped = True
        self._not_empty.set()
        self._not_full.set()

    def end(self, failure: BaseException | None) -> None:
        """Close the inbox. `batches` yields the queued events, then raises `failure` if set."""
        self._ended = True
        self._failure = failure
        self._not_empty.set()
        self._not_full.set()

    async def batches(self) -> AsyncIterator[list[Item]]:
        while not self._stopped:
            if self._batches:
                batch = self._batches.popleft()
                self._waiting -= len(batch)
                if self._waiting < MAX_WAITING:
                    self._not_full.set()
                yield batch
            elif self._ended:
                if self._failure is not None:
                    raise self._failure
                return
            else:
                self._not_empty.clear()
                await self._not_empty.wait()


class Doorbell:
    """A thread-safe wake-up that coalesces `ring` calls into one `answer` call on an event loop."""

    def __init__(self, answer: Callable[[], None]) -> None:
        self._callback = answer
        self._loop: asyncio.AbstractEventLoop | None = None
        self._scheduled = False

    def connect(self, loop: asyncio.AbstractEventLoop) -> None:
        """Attach the event loop. Earlier rings are dropped, so check for pending work
        afterwards.
        """
        self._loop = loop

    def ring(self) -> None:
        """Schedule `answer` unless it is already scheduled. Thread-safe."""
        if self._loop is not None and not self._scheduled:
            self._scheduled = True
            self.call(self._run)

    def call(self, work: Callable[[], None]) -> None:
        """Schedule `work` on the loop. Does nothing if the loop is missing or closed."""
        if self._loop is None:
            return
        try:
            self._loop.call_soon_threadsafe(work)
        except RuntimeError:
            pass  # the loop is closed

    def _run(self) -> None:
        # Clear the flag first, so that a ring during `answer` schedules another call.
        self._scheduled = False
        self._callback()


__all__ = ["Doorbell", "Inbox"]
