"""The bounded queue of outgoing messages for one peer."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable

from mesos_py import errors


class Outbox[T]:
    """A bounded send queue that disconnects a slow peer instead of blocking the producer.

    On overflow, the queue is discarded, `overflow` holds the reason, and `batches` raises
    Unavailable. `on_overflow(reason)` is called once and should abort the connection, because the
    writer may be blocked by flow control. The peer always receives a prefix of the messages,
    without gaps, and catches up after reconnecting.

    Not thread-safe.
    """

    __slots__ = (
        "_bytes",
        "_items",
        "_on_overflow",
        "_sizes",
        "_waiter",
        "closed",
        "max_bytes",
        "max_items",
        "on_close",
        "on_some",
        "overflow",
    )

    def __init__(
        self,
        max_items: int = 100_000,
        max_bytes: int = 64 * 1024 * 1024,
        on_overflow: Callable[[str], None] | None = None,
    ) -> None:
        self.max_items = max_items
        self.max_bytes = max_bytes
        # The reasons for closing and for overflowing, or None.
        self.closed: str | None = None
        self.overflow: str | None = None
        self._on_overflow = on_overflow
        self._items: list[T] = []
        self._sizes: list[int] = []
        self._bytes = 0
        self._waiter: asyncio.Future[None] | None = None
        # Called after each put and on close, for consumers that use `take` instead of `batches`.
        self.on_some: Callable[[], None] | None = None
        # Called by the first `close`, but not on overflow.
        self.on_close: Callable[[], None] | None = None

    def __len__(self) -> int:
        return len(self._items)

    @property
    def queued_bytes(self) -> int:
        """The estimated total size of the queued items."""
        return self._bytes

    def put(self, item: T, size: int = 256) -> bool:
        """Queue `item` without blocking. Return False if the queue is closed or overflows.

        `size` estimates the encoded size in bytes, because measuring a message serializes it.
        Include any payload in the estimate.
        """
        if self.closed is not None:
            return False
        self._items.append(item)
        self._sizes.append(size)
        self._bytes += size
        if self._bytes > self.max_bytes or len(self._items) > self.max_items:
            self._overflowed()
            return False
        if self.on_some is not None:
            self.on_some()
            return True
        waiter = self._waiter
        if waiter is not None and not waiter.done():
            waiter.set_result(None)
        return True

    def close(self, reason: str, *, drain: bool = True) -> None:
        """Stop accepting items, and discard the queued ones unless `drain` is set.

        Idempotent; the first reason is kept.
        """
        if self.closed is None:
            self.closed = reason
            if self.on_close is not None:
                self.on_close()
        if not drain:
            self._clear()
        self._wake()

    async def batches(
        self, max_items: int = 10_000, max_bytes: int = 4 * 1024 * 1024
    ) -> AsyncIterator[list[T]]:
        """Yield the queued items in batches as they become available, to a single reader.

        A batch has at most `max_items` and, unless it is one large item, at most `max_bytes`.
        Iteration ends after `close`, or raises Unavailable after an overflow.
        """
        while True:
            while not self._items:
                if self.overflow is not None:
                    raise errors.Unavailable(self.overflow)
                if self.closed is not None:
                    return
                await self._wait_for_items()
            yield self.take(max_items, max_bytes)

    def take(self, max_items: int = 10_000, max_bytes: int = 4 * 1024 * 1024) -> list[T]:
        """Remove and return the next batch without waiting. It is empty if nothing is queued."""
        if len(self._items) <= max_items and self._bytes <= max_bytes:
            batch, self._items = self._items, []
            self._sizes.clear()
            self._bytes = 0
            return batch
        return self._split(max_items, max_bytes)

    def _split(self, max_items: int, max_bytes: int) -> list[T]:
        count, total = 0, 0
        for size in self._sizes[:max_items]:
            if count and total + size > max_bytes:
                break
            count += 1
            total += size
        batch = self._items[:count]
        del self._items[:count]
        del self._sizes[:count]
        self._bytes -= total
        return batch

    async def _wait_for_items(self) -> None:
        if self._waiter is not None:
            raise RuntimeError("an outbox has one reader at a time")
        self._waiter = asyncio.get_running_loop().create_future()
        try:
            await self._waiter
        finally:
            self._waiter = None

    def _wake(self) -> None:
        if self.on_some is not None:
            self.on_some()
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def _overflowed(self) -> None:
        self.overflow = self.closed = (
            f"the peer reads too slowly: {len(self._items)} messages of about {self._bytes} bytes "
            f"are queued; the limits are {self.max_items} and {self.max_bytes}"
        )
        self._clear()
        self._wake()
        if self._on_overflow is not None:
            self._on_overflow(self.overflow)

    def _clear(self) -> None:
        self._items = []
        self._sizes = []
        self._bytes = 0
