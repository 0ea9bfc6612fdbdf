"""Garbage collection timing and huge page selection in the master."""

import asyncio
import gc

from master.api.runtime import memory
from master.api.runtime.memory import FULL_INTERVALS, HUGE_GROWTH_BYTES, Upkeep, heap_ranges

MB = 2**20


def test_master_that_does_not_grow_never_pauses_for_a_full_garbage_collection():
    upkeep = Upkeep(100 * MB)
    assert {upkeep.generation(120 * MB) for _ in range(3 * FULL_INTERVALS)} == {1}


def test_full_garbage_collections_of_a_growing_master_are_spaced():
    upkeep = Upkeep(MB)
    full = [n for n in range(1, 3 * FULL_INTERVALS) if upkeep.generation(n * MB) == 2]
    assert full == [FULL_INTERVALS, 2 * FULL_INTERVALS]


def test_huge_pages_are_requested_once_a_burst_of_growth_is_over():
    upkeep = Upkeep(0)
    peaks = [MB, MB, HUGE_GROWTH_BYTES, 2 * HUGE_GROWTH_BYTES, *[2 * HUGE_GROWTH_BYTES + MB] * 2]
    assert [upkeep.wants_huge_pages(peak) for peak in peaks] == [False] * 4 + [True, False]


def test_huge_page_ranges_cover_only_aligned_parts_of_the_heap():
    maps = """\
00400000-00a00000 rw-p 00000000 fe:00 42    /usr/bin/python 3
01001000-01601000 rw-p 00000000 00:00 0     [heap]
10000000-10001000 ---p 00000000 00:00 0
10001000-10801000 rw-p 00000000 00:00 0
20000000-20400000 rw-p 00000000 00:00 0
30000000-30100000 rw-p 00000000 00:00 0
40000000-40400000 rw-s 00000000 00:00 0
7f000000-7f800000 rw-p 00000000 00:00 0     [stack]
"""
    assert list(heap_ranges(maps)) == [(0x01200000, 4 * MB), (0x20000000, 4 * MB)]


async def test_memory_maintenance_collects_cycles_and_restores_gc_thresholds(monkeypatch):
    monkeypatch.setattr(memory, "INTERVAL_S", 0)
    before, collected = gc.get_threshold(), asyncio.Event()

    class Cycle:
        def __del__(self):
            collected.set()

    task = asyncio.create_task(memory.maintain())
    cycle = Cycle()
    cycle.self = cycle
    del cycle
    async with asyncio.timeout(5):
        await collected.wait()
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    assert gc.get_threshold() == before
