"""Send replies in bounded memory, however slowly clients read them."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Final

from aiohttp import web

from mesos_py.http.access import caller_of
from mesos_py.http.stream import cutter
from mesos_py.telemetry import logs

log = logs.get("master.marathon")

# A client must accept each chunk within MAX_STALL_S.
CHUNK_BYTES: Final = 64 * 1024
MAX_STALL_S: Final = 30.0


class Budget:
    """A limit on the total amount of a resource, such as memory, that open requests hold.

    When the limit is exceeded, the principal that holds the most loses its oldest connection.
    Refusing new requests instead would let one principal lock out the others.
    """

    def __init__(self, limit: int, unit: str) -> None:
        self._limit = limit
        self._unit = unit
        self._held: dict[object, tuple[web.Request, str | None, int]] = {}
        self._totals: Counter[str | None] = Counter()

    @contextlib.contextmanager
    def hold(self, request: web.Request, amount: int) -> Iterator[None]:
        """Count `amount` against the limit for the duration of the `with` block.

        A request may exceed the limit if it is the only open request.
        """
        key, principal = object(), caller_of(request).principal
        self._held[key] = (request, principal, amount)
        self._totals[principal] += amount
        while self._totals.total() > self._limit and len(self._held) > 1:
            oldest = max(self._held, key=lambda each: self._totals[self._held[each][1]])
            disconnect(self._held[oldest][0], f"more than {self._limit} {self._unit}")
            self._release(oldest)
        try:
            yield
        finally:
            self._release(key)

    def _release(self, key: object) -> None:
        if key in self._held:
            _, principal, amount = self._held.pop(key)
            self._totals[principal] -= amount


def disconnect(request: web.Request, reason: str) -> None:
    """Abort the connection, so that the client cannot mistake a partial reply for a whole one."""
    log.warning("reply aborted", peer=caller_of(request).peer, reason=reason)
    cutter(request)()


@contextlib.asynccontextmanager
async def sending(
    request: web.Request, response: web.StreamResponse
) -> AsyncIterator[Callable[[bytes], Awaitable[None]]]:
    """Send the headers and yield a write function. A stalled client ends the `with` block."""

    async def write(data: bytes) -> None:
        if request.method == "HEAD":
            return
        for start in range(0, len(data), CHUNK_BYTES):
            async with asyncio.timeout(MAX_STALL_S):
                await response.write(data[start : start + CHUNK_BYTES])
            # Yield to the event loop. Writes to a fast reader never block, and would starve other
            # tasks.
            await asyncio.sleep(0)

    await response.prepare(request)
    try:
        yield write
        async with asyncio.timeout(MAX_STALL_S):
            await response.write_eof()
    except TimeoutError:
        disconnect(request, "the transfer stalled")
    except ConnectionError:
        cutter(request)()
