"""Reporting of records that the allocator cannot process, while others are still served."""

from __future__ import annotations

from collections.abc import Mapping

from master.allocator.drf import DrfAllocator
from mesos_py.allocation import AllocatorOptions, Failure
from tests.kit.master.core import World


class Failing(DrfAllocator):
    """Allocator that reports `count` failures for one record."""

    count = 1

    def failures(self) -> Mapping[str, Failure]:
        return {"f1": Failure(self.count, "KeyError: 'x'")}


def test_allocator_failure_to_process_a_record_is_logged_once_per_occurrence() -> None:
    allocator = Failing(AllocatorOptions())
    world = World(allocator=allocator)
    world.agent()
    assert world.framework("a").offers()
    world.agent()
    world.settle()
    failed = [ids for reason, ids in world.outbox.drops if reason == "allocator-record-failed"]
    assert failed == [{"record": "f1", "why": "KeyError: 'x'"}]
    allocator.count = 2
    world.agent()
    world.settle()
    assert world.cluster.counters["dropped/allocator-record-failed"] == 2
