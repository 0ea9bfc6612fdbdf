"""A limit on concurrent work that is divided evenly among tenants."""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field


@dataclass
class _Tenant:
    held: int = 0
    waiting: deque[asyncio.Future[None]] = field(default_factory=deque)


class FairSlots:
    """A semaphore that always admits a tenant who holds less than an even share of the slots.

    With eight slots, Alice alone gets all eight. When Bob arrives, he gets his four at once, and
    Alice gets no more until she is below four. Work in progress is never interrupted, so the total
    exceeds the limit until then. A share is at least one slot.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._held = 0
        self._tenants: dict[str, _Tenant] = {}

    @contextlib.asynccontextmanager
    async def hold(
        self, tenant: str, on_wait: Callable[[], None] = lambda: None
    ) -> AsyncIterator[None]:
        """Hold one slot, and call `on_wait` first if the tenant must queue for it."""
        own = self._tenants.setdefault(tenant, _Tenant())
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        own.waiting.append(turn)
        self._grant()
        try:
            if not turn.done():
                on_wait()
                # Shield `turn` from cancellation, so that `turn.done()` always means that the slot
                # was granted.
                await asyncio.shield(turn)
            yield
        finally:
            if turn.done():
                own.held -= 1
                self._held -= 1
            else:
                own.waiting.remove(turn)
            if not own.held and not own.waiting:
                del self._tenants[tenant]
            self._grant()

    def _grant(self) -> None:
        while waiting := [each for each in self._tenants.values() if each.waiting]:
            share = max(self._limit // len(self._tenants), 1)
            neediest = min(waiting, key=lambda each: each.held)
            if neediest.held >= share and self._held >= self._limit:
                return
            neediest.held += 1
            self._held += 1
            neediest.waiting.popleft().set_result(None)
