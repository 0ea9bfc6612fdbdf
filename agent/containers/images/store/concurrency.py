"""Limits on concurrent work, and work that cancellation must not interrupt."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar
from weakref import WeakValueDictionary

T = TypeVar("T")


class Slots:
    """A limit on concurrent holders for each key and, optionally, in total."""

    def __init__(self, per_key: int, total: int | None = None) -> None:
        self._per_key = per_key
        self._total = contextlib.nullcontext() if total is None else asyncio.Semaphore(total)
        self._by_key: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()

    @contextlib.asynccontextmanager
    async def hold(self, key: str) -> AsyncIterator[None]:
        own = self._by_key.setdefault(key, asyncio.Semaphore(self._per_key))
        async with own, self._total:
            yield


async def uninterrupted(work: Awaitable[T]) -> T:
    """Await `work`, and defer the caller's cancellation until it has finished."""
    future = asyncio.ensure_future(work)
    cancelled = None
    while not future.done():
        try:
            await asyncio.wait([future])
        except asyncio.CancelledError as error:
            cancelled = error
    if cancelled is not None:
        future.exception()  # marks it as retrieved
        raise cancelled
    return future.result()


async def in_thread(function: Callable[..., T], *arguments: object) -> T:
    """Run a blocking call to its end, so that no cleanup overtakes it.

    It gets its own thread: a flush can take minutes, and launches need the default pool.
    """
    pool = ThreadPoolExecutor(1, "image-store")
    try:
        return await uninterrupted(asyncio.wrap_future(pool.submit(function, *arguments)))
    finally:
        pool.shutdown(wait=False)
