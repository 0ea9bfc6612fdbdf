"""Calls share the blocks of their large arguments, in the client and in a worker's cache."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_py.futures import payloads, pickling
from mesos_py.futures.core.block_cache import Block, BlockCache


@pytest.mark.parametrize(
    "make",
    [
        lambda: {"nested": [np.arange(300_000)]},
        lambda: np.arange(600_000)[::2],
        lambda: [{"id": n} for n in range(100_000)],
        lambda: [np.arange(n, n + 10_000) for n in range(30)],
    ],
    ids=["nested", "strided", "records", "small-arrays"],
)
def test_calls_with_different_small_arguments_hold_a_large_one_once(make):
    large = make()
    arguments = [("x" * n, {"name": "y" * n}, large) for n in (2, 50, 999)]
    calls = [payloads.dump(each, each) for each in arguments]
    held = {id(chunk): len(chunk) for each in calls for chunk in payloads.chunks_of(each)}
    assert sum(held.values()) < 1.2 * payloads.size_of(calls[0])


def test_arguments_that_refer_to_one_object_still_do_in_the_worker():
    arguments = (rows := [1], {"rows": rows})
    chunks = payloads.chunks_of(payloads.dump(arguments, arguments))
    (first, second), _ = pickling.load_for_call(pickling.open_chunks(iter(chunks)))
    assert first == [1]
    assert second["rows"] is first


def block(number, size):
    return Block(bytes([number]), bytes([number]) * size)


@given(st.lists(st.lists(st.integers(1, 12), min_size=1, max_size=6)))
def test_worker_has_the_planned_blocks_within_a_quarter_of_its_memory(calls):
    cache, worker = BlockCache(120), {}
    for sizes in calls:
        blocks = [block(size, size) for size in sizes]
        plan = cache.plan(blocks)
        for slot in plan.evict:
            del worker[slot]
        worker |= plan.store
        assert len(set(worker.values())) == len(worker)
        assert sum(map(len, worker.values())) <= 30
        if sum(sizes) <= 30:
            assert all(worker[plan.slots[each.digest]] == each.data for each in blocks)
        else:
            assert worker == plan.slots == {}


def test_unshared_blocks_neither_fill_the_cache_nor_evict_a_shared_block():
    cache, shared = BlockCache(1600), [block(0, 200)]
    assert [len(cache.plan(shared).store) for _ in range(2)] == [1, 0]
    assert sum(len(cache.plan([block(n, 10)]).evict) for n in range(1, 101)) == 90
    assert not cache.plan(shared).store
