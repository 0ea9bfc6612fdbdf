"""Keep garbage collection pauses short and memory access fast in a large cluster's master."""

from __future__ import annotations

import asyncio
import ctypes
import gc
import resource
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

INTERVAL_S: Final = 0.5
# The number of net allocations that triggers an early garbage collection. Python's default is lower
# than what one batch of messages allocates, so a batch's short-lived objects would be scanned
# repeatedly.
YOUNG_OBJECTS: Final = 20_000
# A full collection pauses the master for as long as it takes to visit every object. It runs only if
# peak memory has grown by this factor since the last one, and at most once in this many intervals.
FULL_GROWTH: Final = 1.25
FULL_INTERVALS: Final = 1200
# Huge pages are requested whenever peak memory has grown by this much. That copies memory, so it
# waits while an interval adds BURST_BYTES or more, as when agents re-register after a failover.
HUGE_GROWTH_BYTES: Final = 16 * 2**20
BURST_BYTES: Final = 3 * 2**20

_HUGE_PAGE_BYTES: Final = 2 * 2**20
_MADV_COLLAPSE: Final = 25
_HUGE_PAGE_MODE: Final = Path("/sys/kernel/mm/transparent_hugepage/enabled")


class Upkeep:
    """The decisions of when to collect which generation, and when to request huge pages."""

    def __init__(self, peak_bytes: int) -> None:
        self._collected_bytes = self._collapsed_bytes = self._last_bytes = peak_bytes
        self._intervals = 0

    def generation(self, peak_bytes: int) -> int:
        """Return the oldest generation to collect in this interval.

        Python collects when allocations outnumber deallocations. While new tasks replace old ones
        they do not, so the young generations would grow to most of the heap before a collection.
        """
        self._intervals += 1
        if self._intervals < FULL_INTERVALS or peak_bytes < FULL_GROWTH * self._collected_bytes:
            return 1
        self._collected_bytes, self._intervals = peak_bytes, 0
        return 2

    def wants_huge_pages(self, peak_bytes: int) -> bool:
        """Return whether enough was allocated since the last request. Call once per interval."""
        added_bytes, self._last_bytes = peak_bytes - self._last_bytes, peak_bytes
        if added_bytes >= BURST_BYTES or peak_bytes < self._collapsed_bytes + HUGE_GROWTH_BYTES:
            return False
        self._collapsed_bytes = peak_bytes
        return True


async def maintain() -> None:
    """Collect garbage and request huge pages until cancelled. Replaces automatic collection."""
    upkeep = Upkeep(_peak_bytes())
    before = gc.get_threshold()
    gc.set_threshold(YOUNG_OBJECTS, 1, 2**30)
    try:
        while True:
            await asyncio.sleep(INTERVAL_S)
            peak_bytes = _peak_bytes()
            gc.collect(upkeep.generation(peak_bytes))
            if upkeep.wants_huge_pages(peak_bytes):
                await asyncio.to_thread(use_huge_pages)
    finally:
        gc.set_threshold(*before)


def use_huge_pages() -> None:
    """Ask Linux to back the heap with huge pages, unless the administrator has turned them off.

    Each message touches the records of a different agent, so with small pages most accesses miss
    the TLB. Kernels before 6.1 reject the request, which is harmless.
    """
    try:
        if "[never]" in _HUGE_PAGE_MODE.read_text():
            return
        maps = Path("/proc/self/maps").read_text(errors="replace")
    except OSError:
        return
    madvise = ctypes.CDLL(None).madvise
    madvise.argtypes = ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int
    for start, size in heap_ranges(maps):
        madvise(start, size, _MADV_COLLAPSE)


def heap_ranges(maps: str) -> Iterator[tuple[int, int]]:
    """Yield the start and size of the whole huge pages of each heap mapping in /proc/PID/maps."""
    guard_end = 0
    for line in maps.splitlines():
        span, permissions, _, _, _, *name = line.split()
        start, end = (int(address, 16) for address in span.split("-"))
        # A thread's stack follows its guard page, and is mostly untouched.
        is_stack = start == guard_end
        guard_end = end if permissions == "---p" else 0
        if permissions == "rw-p" and name in ([], ["[heap]"]) and not is_stack:
            start += -start % _HUGE_PAGE_BYTES
            end -= end % _HUGE_PAGE_BYTES
            if end > start:
                yield start, end - start


def _peak_bytes() -> int:
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return peak if sys.platform == "darwin" else peak * 1024
