"""Limits on concurrent work, and work that cancellation must not interrupt."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable
from concurrent.futures import ThreadPoolExecutor
from weakref import WeakValueDictionary

from agent.containers.images.store.core.references import Reference
from agent.sharing.requester import Requester
from agent.sharing.slots import FairSlots


class Slots:
    """A semaphore for each key, which admits `per_key` holders at a time."""

    def __init__(self, per_key: int) -> None:
        self._per_key = per_key
        self._by_key: WeakValueDictionary[Hashable, asyncio.Semaphore] = WeakValueDictionary()

    @contextlib.asynccontextmanager
    async def hold(
        self, key: Hashable, on_wait: Callable[[], None] = lambda: None
    ) -> AsyncIterator[None]:
        own = self._by_key.setdefault(key, asyncio.Semaphore(self._per_key))
        if own.locked():
            on_wait()
        async with own:
            yield


class RegistrySlots:
    """A limit on concurrent registry operations, shared fairly among tenants.

    A tenant's operations on one registry have a lower limit, so that a hung registry cannot occupy
    all of the tenant's slots.
    """

    def __init__(self, per_registry: int, total: int) -> None:
        self._by_registry = Slots(per_registry)
        self._by_tenant = FairSlots(total)

    @contextlib.asynccontextmanager
    async def hold(self, image: Reference, requester: Requester) -> AsyncIterator[None]:
        def report() -> None:
            requester.report_wait(f"pulling image '{image}': queued behind this user's other pulls")

        async with (
            self._by_registry.hold((requester.tenant, image.registry), report),
            self._by_tenant.hold(requester.tenant, report),
        ):
            yield


async def together(*work: Awaitable[object]) -> None:
    """Run awaitables concurrently. If one fails, cancel the others and wait for them to end."""
    await _run_until(asyncio.FIRST_EXCEPTION, work)


async def watched(work: Awaitable[object], watcher: Awaitable[object]) -> None:
    """Run `work` until it ends or `watcher` raises."""
    await _run_until(asyncio.FIRST_COMPLETED, (work, watcher))


async def _run_until(condition: str, work: tuple[Awaitable[object], ...]) -> None:
    tasks = [asyncio.ensure_future(each) for each in work]
    try:
        await asyncio.wait(tasks, return_when=condition)
        for task in tasks:
            if task.done():
                task.result()
    finally:
        for task in tasks:
            task.cancel()
        await uninterrupted(asyncio.gather(*tasks, return_exceptions=True))


async def uninterrupted[T](work: Awaitable[T]) -> T:
    """Await `work`, and defer the caller's cancellation until it has finished."""
    future = asyncio.ensure_future(work)
    cancelled = None
    while not future.done():
        try:
            await asyncio.wait([future])
        except asyncio.CancelledError as error:
            cancelled = error
    if cancelled is not None:
        future.exception()  # Mark the exception as retrieved, so that asyncio does not log it.
        raise cancelled
    return future.result()


async def in_thread[T](function: Callable[..., T], *arguments: object) -> T:
    """Run a blocking function in a new thread, and defer cancellation until it returns.

    Otherwise, the caller's cleanup could race with the function. The default thread pool is left
    for launches, because flushing an image to disk can take minutes.
    """
    pool = ThreadPoolExecutor(1, "image-store")
    try:
        return await uninterrupted(asyncio.wrap_future(pool.submit(function, *arguments)))
    finally:
        pool.shutdown(wait=False)
