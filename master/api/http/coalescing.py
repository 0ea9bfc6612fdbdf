"""Coalesce concurrent requests for the same expensive response.

A request only joins a computation that has not started, so its response reflects all earlier
changes. At most one computation runs at a time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable


class Coalescer:
    """A queue of response computations shared by key. Use only from the event loop thread."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        # Computations that have not started.
        self._waiting: dict[Hashable, asyncio.Task[bytes]] = {}

    async def get(self, key: Hashable, make: Callable[[], Awaitable[bytes]]) -> bytes:
        """Join the queued computation for `key`, or queue `make`, and await the result."""
        task = self._waiting.get(key)
        if task is None:
            task = self._waiting[key] = asyncio.create_task(self._make(key, make))
            task.add_done_callback(_retrieve_exception)
        # One caller disconnecting must not cancel the computation for the others.
        return await asyncio.shield(task)

    async def _make(self, key: Hashable, make: Callable[[], Awaitable[bytes]]) -> bytes:
        async with self._lock:
            del self._waiting[key]
            return await make()


def _retrieve_exception(done: asyncio.Task[bytes]) -> None:
    if not done.cancelled():
        done.exception()  # Mark it as retrieved, in case no waiter is left.
