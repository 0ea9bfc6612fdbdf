"""Response cache for frequently polled endpoints.

A response is cached for ten times as long as it took to render. Responses of a small cluster are
thus effectively fresh, and an endpoint of a large cluster uses about a tenth of the daemon's time
regardless of the number of clients.
"""

from __future__ import annotations

import asyncio
import hashlib
import time
import zlib
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass
from typing import Final

# Time to live, as a multiple of the rendering time.
TIMES: Final = 10.0
# Upper bound on the time to live.
OLDEST_S: Final = 5.0
# Number of distinct keys in the LRU cache.
MAX_PAGES: Final = 64
# Smaller bodies are not worth compressing.
SMALL_BYTES: Final = 1024
# Larger bodies are hashed in a thread, because hashing takes about 1 ms per MB.
LARGE_BYTES: Final = 256 * 1024


@dataclass(slots=True)
class Page:
    """A cached response body and its ETag (RFC 9110, section 8.8.3)."""

    body: bytes
    etag: str
    # Expiry time on the cache's clock.
    until_s: float
    _packing: asyncio.Task[bytes] | None = None

    async def packed(self) -> bytes:
        """Return the gzip-compressed body, compressing it in a thread on first use."""
        if self._packing is None:
            self._packing = asyncio.create_task(asyncio.to_thread(_gzip, self.body))
        # Cancelling one request must not cancel the work for the others.
        return await asyncio.shield(self._packing)


class PageCache:
    """An LRU response cache that coalesces concurrent requests. Not thread-safe."""

    def __init__(self, now_s: Callable[[], float] = time.monotonic) -> None:
        self._now_s = now_s
        self._pages: OrderedDict[Hashable, Page] = OrderedDict()
        self._rendering: dict[Hashable, asyncio.Task[Page]] = {}

    async def get(self, key: Hashable, make: Callable[[], Awaitable[bytes]]) -> Page:
        """Return the cached page for `key`, or render it with `make`.

        Concurrent callers share one call to `make`, including any exception that it raises.
        """
        page = self._pages.get(key)
        if page is not None and self._now_s() < page.until_s:
            self._pages.move_to_end(key)
            return page
        task = self._rendering.get(key)
        if task is None:
            task = self._rendering[key] = asyncio.create_task(self._render(key, make))
            task.add_done_callback(lambda done: self._on_rendered(key, done))
        # Cancelling one request must not cancel the work for the others.
        return await asyncio.shield(task)

    def clear(self) -> None:
        """Drop all cached pages and cancel renders in progress."""
        self._pages.clear()
        for task in self._rendering.values():
            task.cancel()
        self._rendering.clear()

    def _on_rendered(self, key: Hashable, task: asyncio.Task[Page]) -> None:
        if self._rendering.get(key) is task:
            del self._rendering[key]
        if not task.cancelled():
            task.exception()  # mark as retrieved in case all waiters have left

    async def _render(self, key: Hashable, make: Callable[[], Awaitable[bytes]]) -> Page:
        started_s = self._now_s()
        body = await make()
        now_s = self._now_s()
        until_s = now_s + min(OLDEST_S, TIMES * (now_s - started_s))
        digest = await _digest(body)
        page = self._pages[key] = Page(body, f'"{digest}"', until_s)
        self._pages.move_to_end(key)
        while len(self._pages) > MAX_PAGES:
            self._pages.popitem(last=False)
        return page


async def _digest(body: bytes) -> str:
    if len(body) < LARGE_BYTES:
        return _hash(body)
    return await asyncio.to_thread(_hash, body)


def _hash(body: bytes) -> str:
    return hashlib.blake2b(body, digest_size=12).hexdigest()


def _gzip(body: bytes) -> bytes:
    compressor = zlib.compressobj(level=1, wbits=zlib.MAX_WBITS | 16)
    return compressor.compress(body) + compressor.flush()
