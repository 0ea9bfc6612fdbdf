"""Registries of cached partitions, map outputs, pending tasks and block locations."""

from __future__ import annotations

import struct

from frameworks.rdd.core.block_locations import BlockLocations
from frameworks.rdd.core.cache_locations import CacheLocations, CacheUsage
from frameworks.rdd.core.outputs import MapOutputTracker
from frameworks.rdd.core.pending import PendingTasks
from frameworks.rdd.core.state import Executor
from frameworks.rdd.protocol.messages import MapOutput

# ---- Kept ----------------------------------------------------------------------------------


def test_cache_locations_track_partitions_until_evicted_or_lost():
    kept = CacheLocations()
    kept.persist([7])
    kept.update("a", {("rdd", 7, 0): (10, True), ("rdd", 7, 1): (5, False)})
    kept.update("b", {("rdd", 7, 1): (5, True)})
    assert kept.complete(7, 2)
    assert dict(kept.locations(7, 1)) == {"a": (5, False), "b": (5, True)}
    assert kept.usage() == {7: CacheUsage(2, 15, 5)}
    kept.lost("a")
    assert not kept.any_on("a")
    assert not kept.complete(7, 2)
    kept.update("b", {("rdd", 7, 1): None, ("rdd", 7, 3): None, ("broadcast", 1, 1): (1, True)})
    assert kept.usage() == {7: CacheUsage()}
    assert not kept.any_on("b")


def test_unpersist_returns_the_executors_caching_the_rdd_and_flags_later_cache_reports():
    kept = CacheLocations()
    kept.persist([7])
    kept.update("a", {("rdd", 7, 0): (1, True)})
    assert kept.unpersist(7) == ["a"]
    assert kept.unpersist(7) == []
    assert kept.update("b", {("rdd", 7, 1): (1, True)}) == {7}
    assert kept.update("b", {("rdd", 7, 1): None}) == set()
    assert not kept.any_on("a")
    assert dict(kept.locations(7, 0)) == {}


# ---- Outputs -------------------------------------------------------------------------------


def output(map_index: int, executor: str = "a", host: str = "h", sizes: tuple = (1, 1)):
    offsets = [sum(sizes[:each]) for each in range(len(sizes) + 1)]
    packed = struct.pack(f"<{len(offsets)}Q", *offsets)
    return MapOutput(1, map_index, executor, host, f"{executor}/{map_index}", "", packed)


def made(*outputs: MapOutput) -> MapOutputTracker:
    registry = MapOutputTracker()
    registry.open(1, 3)
    for each in outputs:
        registry.put(each, f"agent of {each.host}")
    return registry


def test_shuffle_is_complete_once_all_map_outputs_are_registered():
    outputs = made(output(0), output(2))
    assert outputs.missing(1) == [1]
    assert not outputs.complete(1)
    outputs.put(output(1, "b"), "x")
    assert outputs.complete(1)
    assert [each.map_index for each in outputs.available(1)] == [0, 1, 2]
    assert not outputs.complete(2)
    empty = MapOutputTracker()
    empty.open(1, 0)
    assert empty.complete(1)


def test_stale_or_mismatched_map_output_loss_report_is_ignored():
    outputs = made(output(0), output(1))
    seen = outputs.epoch
    assert outputs.lost(1, 0, "a", seen)
    assert not outputs.lost(1, 0, "a", seen)
    outputs.put(output(0), "x")
    assert not outputs.lost(1, 0, "a", seen)
    assert not outputs.lost(1, 1, "other", seen)
    assert not outputs.lost(1, 9, "a", seen)
    assert not outputs.lost(5, 0, "a", seen)
    assert outputs.lost(1, 0, "a", outputs.epoch)


def test_map_outputs_are_removed_by_executor_host_or_agent():
    outputs = made(output(0, "a", "h1"), output(1, "b", "h1"), output(2, "c", "h2"))
    assert outputs.host("a") == "h1"
    assert outputs.remove_executor_outputs("a") == {1}
    assert outputs.remove_executor_outputs("a") == set()
    assert outputs.host("a") == ""
    assert outputs.missing(1) == [0]
    assert outputs.remove_host_outputs("h1", outputs.epoch) == {1}
    assert outputs.remove_agent_outputs("agent of h2") == {1}
    assert outputs.missing(1) == [0, 1, 2]
    assert outputs.losses == 3


def test_map_output_removal_spares_outputs_registered_after_the_given_epoch():
    outputs = made(output(0))
    seen = outputs.epoch
    outputs.put(output(1), "x")
    assert outputs.remove_executor_outputs("a", seen) == {1}
    assert outputs.missing(1) == [0, 2]


def test_preferred_hosts_hold_a_large_share_of_the_reduce_input():
    outputs = made(
        output(0, "a", "h1", (90, 0)), output(1, "b", "h2", (10, 5)), output(2, "c", "h3", (0, 5))
    )
    assert outputs.hosts(1, 0, 0.2) == ["h1"]
    assert outputs.hosts(1, 1, 0.2) == ["h2", "h3"]


def test_forgotten_shuffle_leaves_no_map_outputs():
    outputs = made(output(0), output(1))
    assert outputs.forget(1)
    assert not outputs.forget(1)
    assert outputs.host("a") == ""
    assert outputs.available(1) == ()
    assert outputs.maps(1) == 0


# ---- Pending -------------------------------------------------------------------------------


def never(_: int) -> bool:
    return False


def test_pending_tasks_are_taken_once_in_locality_order():
    pending = PendingTasks()
    pending.add(1)
    pending.add(2, ["e2"], ["h2"])
    pending.add(3, ["e1"], ["h1"])
    pending.add(4, [], ["h1"])
    assert pending.take("e1", "h1", "any", never) == (3, "executor")
    assert pending.take("e1", "h1", "any", never) == (4, "host")
    assert pending.take("e1", "h1", "any", never) == (1, "executor")
    assert pending.take("e1", "h1", "host", never) is None
    assert pending.take("e1", "h1", "any", never) == (2, "any")
    assert not pending
    assert pending.take("e2", "h2", "any", never) is None


def test_task_skipped_on_an_executor_keeps_its_queue_position():
    pending = PendingTasks()
    for index in range(3):
        pending.add(index)
    assert pending.take("e", "h", "any", lambda index: index < 2) == (2, "executor")
    assert pending.take("e", "h", "any", never) == (0, "executor")
    pending.remove(1)
    pending.add(1)
    pending.add(1)
    assert pending.take("e", "h", "any", never) == (1, "executor")
    assert len(pending) == 0


def test_locality_preferences_of_a_task_are_dropped_when_it_is_no_longer_pending():
    pending = PendingTasks()
    pending.add(1, ["e1"], ["h1"])
    assert pending.has_preferences({"e1"}, {"h2"}) == (True, False)
    assert pending.has_preferences({"e2"}, {"h1"}) == (False, True)
    pending.remove(1)
    assert pending.has_preferences({"e1"}, {"h1"}) == (False, False)


# ---- Where ---------------------------------------------------------------------------------


def test_block_lookup_lists_only_other_live_executors_that_store_the_block():
    kept = CacheLocations()
    executors = {
        name: Executor(name, "h", "", f"{name}:1", 1, 0.0) for name in ("a", "b", "c", "d", "e")
    }
    where = BlockLocations(kept, executors)
    chunk = ("broadcast", 1, 1)
    assert where.locate("a", [chunk]) == {chunk: ()}
    where.has("b", [chunk])
    assert where.locate("a", [chunk]) == {chunk: ()}
    where.add("broadcast", 1)
    for name in executors:
        where.has(name, [chunk])
    first = where.locate("a", [chunk])[chunk]
    assert first == ("b:1", "c:1", "d:1", "e:1")
    where.lost("b")
    assert "b:1" not in where.locate("a", [chunk])[chunk]
    where.remove("broadcast", 1)
    where.has("a", [chunk])
    assert where.locate("b", [chunk]) == {chunk: ()}
    kept.persist([3])
    kept.update("a", {("rdd", 3, 0): (1, True)})
    assert where.locate("b", [("rdd", 3, 0)]) == {("rdd", 3, 0): ("a:1",)}
    assert where.locate("a", [("rdd", 3, 0)]) == {("rdd", 3, 0): ()}
