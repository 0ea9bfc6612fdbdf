"""RDD executors under the engine-less test driver in tests/kit/rdd/executors.py."""

from __future__ import annotations

import itertools
import os

import pytest

from frameworks.rdd.compute.lineage import Aggregator, Ordering, Shuffled
from frameworks.rdd.protocol.messages import Raised, StageWork
from tests.kit.rdd.drivers import Driver, dependency, mapped, payloads, slices


@pytest.fixture(scope="module")
def driver():
    with Driver() as made:
        # Open the long-lived connection for blocks.
        made.call(lambda: bytes(3 << 20))
        yield made


def test_rdd_executor_computes_every_partition_of_a_stage(driver):
    node = mapped(slices([[1, 2, 3], [4], []]), 2, lambda split, xs: ((split, x) for x in xs))
    assert driver.collect(node) == [[(0, 1), (0, 2), (0, 3)], [(1, 4)], []]


def test_large_rdd_task_result_is_returned_intact(driver):
    assert driver.call(lambda: bytes(3 << 20)) == bytes(3 << 20)


def test_rdd_task_exception_is_reported_with_user_frames_only(driver):
    def divides(_split, elements):
        return [1 // x for x in elements]

    node = slices([[0]])
    key = driver.define(StageWork(mapped(node, 2, divides), function=lambda _, xs: list(xs)))
    outcome = driver.outcome(driver.run(key, 0, payloads(node, 0)))
    assert isinstance(outcome, Raised)
    assert (outcome.kind, outcome.fatal) == ("ZeroDivisionError", False)
    assert "in divides" in outcome.traceback
    assert "frameworks/rdd" not in outcome.traceback


def test_rdd_pairs_are_combined_on_both_sides_of_a_shuffle_and_sorted(driver):
    pairs = slices([[("b", 1), ("a", 2), ("b", 3)], [("c", 4), ("a", 5)]])
    adding = Aggregator(lambda x: x, lambda x, y: x + y, lambda x, y: x + y)
    needs = dependency(pairs, aggregator=adding, ordering=Ordering())
    outputs = driver.shuffle(needs)
    found = driver.collect(Shuffled(2, 3, shuffle=needs), {1: outputs})
    assert all(part == sorted(part) for part in found)
    assert sorted(itertools.chain(*found)) == [("a", 7), ("b", 4), ("c", 4)]


def test_rdd_tasks_run_outside_the_driver_process(driver):
    assert driver.call(os.getpid) != os.getpid()
