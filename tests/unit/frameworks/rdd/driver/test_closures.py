"""Stage serialization and its error messages."""

from __future__ import annotations

import functools
import logging
import pickle
import sys
import threading
from typing import Any

import pytest

from frameworks.rdd.compute.lineage import Mapped, Node, Slices
from frameworks.rdd.core.runner import Runner
from frameworks.rdd.core.stages import Plan
from frameworks.rdd.driver import closures
from frameworks.rdd.errors import NotPicklable
from frameworks.rdd.executor.blocks import frames
from tests.kit.rdd.plain import PlainRunner
from tests.kit.rdd.world import World

pytestmark = pytest.mark.long

LOCK = threading.Lock()


class Holder:
    def __init__(self, held: object) -> None:
        self.held = held

    def method(self, _: int, elements: object) -> object:
        return elements


def mapped(function: Any, place: str = "") -> Node:
    parent = Slices(0, 1, slices=[pickle.dumps([1])])
    return Mapped(1, 1, (parent,), name="map", place=place, function=function)


def refused(function: Any) -> NotPicklable:
    with pytest.raises(NotPicklable) as caught:
        closures.serialize_stage(
            Plan(mapped(function, "script.py:3")), function=list, what="collect"
        )
    return caught.value


def test_serialized_stage_round_trips_without_source_payloads():
    world = World()
    source = world.source(2)
    both = world.union(world.mapped(source), world.mapped(source))
    last = world.mapped(both)
    work = pickle.loads(
        closures.serialize_stage(Plan(last), function=lambda split, it: (split, sum(it)))
    )
    assert work.function(3, [1, 2]) == (3, 3)
    assert work.shuffle is None
    (union,) = work.node.parents
    one, two = union.parents
    assert one.parents[0] is two.parents[0]
    assert one.parents[0].slices == ()
    assert source.payload(1)


def test_lineage_of_thousands_of_nodes_can_be_serialized(monkeypatch):
    limits: list[int] = []
    # pytest cannot cope with a changed recursion limit.
    monkeypatch.setattr(sys, "setrecursionlimit", limits.append)
    world = World()
    node = world.source(1)
    for _ in range(3000):
        node = world.mapped(node)
    work = pickle.loads(closures.serialize_stage(Plan(node), function=list))
    assert limits[0] > 10 * 3000
    count = 0
    each = work.node
    while each.parents:
        (each,) = each.parents
        count += 1
    assert count == 3000


def test_parents_behind_a_shuffle_or_checkpoint_are_not_serialized():
    world = World()
    shuffled = world.shuffled(world.source(2), 2)
    work = pickle.loads(closures.serialize_stage(Plan(shuffled), function=list))
    assert work.node.shuffle.parent is None
    assert shuffled.shuffle is not None
    assert shuffled.shuffle.parent is not None
    saved = world.mapped(shuffled)
    saved.checkpoint = "dir"
    assert pickle.loads(closures.serialize_stage(Plan(saved), function=list)).node.parents == ()
    dependency = shuffled.shuffle
    assert dependency.parent is not None
    before = closures.serialize_stage(Plan(dependency.parent), shuffle=dependency)
    assert pickle.loads(before).shuffle.partitioner == dependency.partitioner


def test_pickling_error_names_the_object_and_its_path():
    held = Holder({"key": [1, LOCK]})
    error = refused(lambda _, elements: (held, elements))
    assert "an object of type _thread.lock" in str(error)
    assert "(script.py:3)" in str(error)
    assert error.fields["path"] == (
        "map (RDD 1)",
        "attribute 'function' of a Mapped",
        "variable 'held' captured by function "
        "'test_pickling_error_names_the_object_and_its_path.<locals>.<lambda>'",
        "attribute 'held' of a Holder",
        "item 'key'",
        "item 1",
    )
    assert isinstance(error.__cause__, TypeError)


@pytest.mark.parametrize(
    ("function", "step"),
    [
        (functools.partial(lambda lock, _, it: it, LOCK), "argument 0 of a partial"),
        (Holder(LOCK).method, "the object of method 'method'"),
        (eval("lambda _, it, lock=lock: it", {"lock": LOCK}), "default 0 of function '<lambda>'"),
        (eval("lambda _, it: (lock, it)", {"lock": LOCK}), "global 'lock' used by function"),
    ],
    ids=["partial", "method", "default", "global"],
)
def test_pickling_error_path_covers_partials_methods_defaults_and_globals(function, step):
    path = refused(function).fields["path"]
    assert isinstance(path, tuple)
    assert any(each.startswith(step) for each in path)


def test_capturing_an_rdd_or_context_gives_a_driver_only_error(monkeypatch):
    from frameworks.rdd import SparkContext

    runner: Runner = PlainRunner()
    with SparkContext("local", "test", runner=runner) as sc:
        rdd = sc.parallelize([1])
        assert "only the driver can call transformations and actions" in str(
            refused(lambda _, it: rdd.count())
        )
        assert "only the driver has it" in str(refused(lambda _, it: sc.parallelize(it)))
        with pytest.raises(NotPicklable, match="only the driver can call transformations"):
            closures.serialize_broadcast([rdd])


def test_failing_repr_does_not_mask_the_pickling_error():
    class Bad:
        def __repr__(self) -> str:
            raise RuntimeError

        def __reduce__(self) -> str:
            raise ValueError("no way")

    bad = Bad()
    assert "whose repr fails" in str(refused(lambda _, it: bad))


def test_large_closure_logs_a_warning_suggesting_a_broadcast(caplog):
    large = bytes(2 << 20)
    with caplog.at_level(logging.WARNING):
        closures.serialize_stage(
            Plan(mapped(lambda _, it: (large, it))), function=list, what="collect"
        )
    assert "use a broadcast" in caplog.text


def test_serialized_broadcast_is_readable_from_a_memory_buffer():
    assert frames.read_value(memoryview(closures.serialize_broadcast({"a": 1}))) == {"a": 1}


def test_python_minor_version_mismatch_is_reported():
    ours = sys.version_info
    assert closures.python_mismatch((ours[0], ours[1], 99)) == ""
    message = closures.python_mismatch((3, 1, 0))
    assert "the executor 3.1.0" in message
    assert f"Python {ours[0]}.{ours[1]}" in message


def test_load_exception_returns_none_for_invalid_data():
    assert closures.load_exception(b"") is None
    assert closures.load_exception(b"broken") is None
    assert closures.load_exception(pickle.dumps(7)) is None
    assert isinstance(closures.load_exception(pickle.dumps(KeyError("x"))), KeyError)
