from __future__ import annotations

import os

import pytest

from frameworks.rdd.executor import packets
from frameworks.rdd.executor.blocks.store import Block, Store


@pytest.fixture
def store():
    made = Store(100)
    yield made
    made.close()


def block(rdd: int, split: int, size: int, **how) -> Block:
    return Block(("rdd", rdd, split), size, packets.memory_file("test"), **how)


def names(blocks) -> list:
    return [each.id for each in blocks]


def test_least_recently_used_blocks_are_evicted_first(store):
    for split in range(3):
        store.put(block(1, split, 30))
    store.get(("rdd", 1, 0))
    assert names(store.victims(("rdd", 2, 0), 10)) == []
    assert names(store.victims(("rdd", 2, 0), 40)) == [("rdd", 1, 1)]
    assert names(store.victims(("rdd", 2, 0), 41)) == [("rdd", 1, 1), ("rdd", 1, 2)]
    assert store.victims(("rdd", 2, 0), 101) is None


def test_rdd_never_evicts_its_own_blocks(store):
    store.put(block(1, 0, 60))
    assert store.victims(("rdd", 1, 1), 50) is None
    store.put(block(2, 0, 30))
    assert names(store.victims(("rdd", 1, 1), 30)) == [("rdd", 2, 0)]


def test_pinned_result_blocks_are_not_evicted(store):
    store.put(Block(("result", 7, 0), 90, packets.memory_file("test"), pinned=True))
    assert store.victims(("rdd", 1, 0), 50) is None


def test_block_store_reservations_count_as_used_memory(store):
    store.reserve(1, ("rdd", 1, 0), 60)
    assert store.used_bytes == 60
    assert store.victims(("rdd", 2, 0), 50) is None
    store.reserve(1, ("rdd", 1, 0), 0)
    assert store.victims(("rdd", 2, 0), 50) == []


def test_block_store_releases_only_the_given_workers_memory_reservations(store):
    store.reserve(1, ("rdd", 1, 0), 60)
    store.reserve(2, ("rdd", 1, 1), 10)
    store.release(1)
    assert store.used_bytes == 10


def test_block_store_peak_bytes_tracks_the_maximum_including_reservations(store):
    store.reserve(1, ("rdd", 1, 0), 80)
    store.reserve(1, ("rdd", 1, 0), 0)
    store.put(block(1, 0, 20))
    assert (store.memory_bytes, store.peak_bytes) == (20, 80)


def test_put_of_a_duplicate_block_id_keeps_the_first_block(store):
    first, second = block(1, 0, 20), block(1, 0, 30)
    assert store.put(first)
    assert not store.put(second)
    assert store.memory_bytes == 20
    os.close(second.fd)


def test_block_on_disk_uses_no_memory_and_is_not_evicted(store, tmp_path):
    made = block(1, 0, 60)
    store.put(made)
    path = tmp_path / "block"
    path.write_bytes(b"x" * 60)
    store.to_disk(made, os.open(path, os.O_RDONLY), str(path))
    assert (store.memory_bytes, store.disk_bytes) == (0, 60)
    assert store.victims(("rdd", 2, 0), 100) == []
    store.remove(made.id)
    assert (store.disk_bytes, path.exists()) == (0, False)


def test_block_being_spilled_is_not_chosen_for_eviction_again(store):
    made = block(1, 0, 60, spill=True)
    store.put(made)
    made.moving = True
    assert store.victims(("rdd", 2, 0), 60) is None


def test_removing_a_missing_block_returns_none(store):
    assert store.remove(("rdd", 1, 0)) is None
    assert ("rdd", 1, 0) not in store
