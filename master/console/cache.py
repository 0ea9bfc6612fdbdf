"""Bound the time that the console takes from the event loop, however many tabs are open.

A result is computed at once the first time that it is asked for. While a tab keeps polling for an
expensive one, it gets the previous result, and a single background task refreshes it in short
slices, pausing in proportion to the work.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass
from typing import Any, Final, TypeVar

from mesos_py.telemetry import logs

log = logs.get("master.console")

T = TypeVar("T")

SLICE_S: Final = 0.0003
# Results that take less than this are simply recomputed.
CHEAP_S: Final = 0.002
MIN_AGE_S: Final = 1.0
# A result that nobody has asked for during this time is dropped.
UNUSED_S: Final = 10.0
MAX_ENTRIES: Final = 256
# Pauses after a refresh, as multiples of its CPU time and of its longest uninterrupted step.
PAUSE_PER_BUSY: Final = 20
PAUSE_PER_STALL: Final = 300


class Pacer:
    """Yields to the event loop between the steps of a computation, and measures them."""

    def __init__(self, pause_s: float = 0.0) -> None:
        self._clock = asyncio.get_running_loop().time
        self._pause_s = pause_s
        self._resumed_s = self._clock()
        self.busy_s = self.longest_s = 0.0

    async def step(self) -> None:
        """Yield if the current slice is used up."""
        if self._clock() - self._resumed_s >= SLICE_S:
            self.end_slice()
            await asyncio.sleep(self._pause_s)
            self._resumed_s = self._clock()

    async def wait(self, reply: Awaitable[T]) -> T:
        """Await another process's reply, without counting the wait as the console's own work."""
        self.end_slice()
        try:
            return await reply
        finally:
            self._resumed_s = self._clock()

    async def delegate(self, work: Awaitable[T]) -> T:
        """Await work that both computes and waits, and count only CPU time as the console's own.

        The CPU time includes whatever else the event loop ran, so a busy master refreshes less.
        """
        before_s = time.thread_time()
        result = await self.wait(work)
        self.busy_s += time.thread_time() - before_s
        return result

    def end_slice(self) -> None:
        took_s = self._clock() - self._resumed_s
        self.busy_s += took_s
        self.longest_s = max(self.longest_s, took_s)


type Compute[T] = Callable[[Pacer], Awaitable[T]]


@dataclass(slots=True)
class _Entry:
    result: asyncio.Future[Any]
    used_s: float
    computed_s: float = 0.0
    is_cheap: bool = True


class Cache:
    """Results by key. Use it from the event loop."""

    def __init__(self) -> None:
        self._entries: dict[Hashable, _Entry] = {}
        self._queue: dict[Hashable, Compute[Any]] = {}
        self._worker: asyncio.Task[None] | None = None
        self._computing: set[asyncio.Task[Any]] = set()

    async def get(self, key: Hashable, compute: Compute[T]) -> T:
        """Return a recent result, computing it now if there is none."""
        now_s = asyncio.get_running_loop().time()
        entry = self._find(key, now_s)
        if entry is not None and entry.result.done() and now_s - entry.computed_s >= MIN_AGE_S:
            if entry.is_cheap:
                entry = None
            else:
                self._enqueue(key, compute)
        if entry is None:
            entry = self._start(key, compute, now_s)
        result: T = await asyncio.shield(entry.result)
        return result

    async def get_later(self, key: Hashable, compute: Compute[T]) -> T | None:
        """Like `get`, but queue a missing result and return None while other work is queued."""
        if self._worker is not None and self._find(key, asyncio.get_running_loop().time()) is None:
            self._enqueue(key, compute)
            return None
        result = await self.get(key, compute)
        if (entry := self._entries.get(key)) is not None and not entry.is_cheap:
            self._enqueue(key, compute)
        return result

    def clear(self) -> None:
        """Forget all results, so that the next requests show a change."""
        self._entries.clear()
        self._queue.clear()

    def prune(self) -> None:
        """Drop the results that no tab uses any more."""
        now_s = asyncio.get_running_loop().time()
        self._entries = {k: e for k, e in self._entries.items() if now_s - e.used_s < UNUSED_S}

    async def close(self) -> None:
        self.clear()
        tasks = [*self._computing, *filter(None, [self._worker])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _find(self, key: Hashable, now_s: float) -> _Entry | None:
        entry = self._entries.get(key)
        if entry is None or now_s - entry.used_s >= UNUSED_S:
            return None
        entry.used_s = now_s
        return entry

    def _store(self, key: Hashable, entry: _Entry) -> None:
        if key not in self._entries and len(self._entries) >= MAX_ENTRIES:
            del self._entries[min(self._entries, key=lambda each: self._entries[each].used_s)]
        self._entries[key] = entry

    def _start(self, key: Hashable, compute: Compute[T], now_s: float) -> _Entry:
        async def run() -> T:
            pacer = Pacer()
            result = await compute(pacer)
            pacer.end_slice()
            entry.computed_s, entry.is_cheap = task.get_loop().time(), pacer.busy_s < CHEAP_S
            return result

        def finished(_: object) -> None:
            self._computing.discard(task)
            if (task.cancelled() or task.exception()) and self._entries.get(key) is entry:
                del self._entries[key]

        task = asyncio.create_task(run())
        task.add_done_callback(finished)
        self._computing.add(task)
        entry = _Entry(task, now_s)
        self._store(key, entry)
        return entry

    def _enqueue(self, key: Hashable, compute: Compute[Any]) -> None:
        if len(self._queue) < MAX_ENTRIES:
            self._queue.setdefault(key, compute)
        if self._worker is None:
            self._worker = asyncio.create_task(self._refresh())

    async def _refresh(self) -> None:
        loop = asyncio.get_running_loop()
        try:
            await asyncio.sleep(MIN_AGE_S)
            while self._queue:
                key = next(iter(self._queue))
                compute, pacer = self._queue[key], Pacer(pause_s=0.002)
                result: asyncio.Future[Any] = loop.create_future()
                try:
                    result.set_result(await compute(pacer))
                except Exception as error:
                    # The next request repeats the computation and reports the error.
                    log.debug("refreshing a console page failed", error=error)
                    self._entries.pop(key, None)
                pacer.end_slice()
                if self._queue.pop(key, None) is compute and result.done():
                    old = self._entries.get(key)
                    used_s = loop.time() if old is None else old.used_s
                    self._store(key, _Entry(result, used_s, loop.time(), pacer.busy_s < CHEAP_S))
                stall_s = pacer.longest_s if pacer.longest_s > CHEAP_S else 0.0
                await asyncio.sleep(PAUSE_PER_BUSY * pacer.busy_s + PAUSE_PER_STALL * stall_s)
        finally:
            self._worker = None
