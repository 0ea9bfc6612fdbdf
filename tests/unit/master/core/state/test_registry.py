"""The registry: durable state is stored before it takes effect."""

import pytest

from master.core.state.cluster import Options
from master.core.state.registry import MAX_RECORD_BYTES, MAX_WRITE_BYTES, Registry
from mesos_py.base.clock import Now
from mesos_py.errors import TooLarge
from mesos_py.v1 import registry_pb2 as reg
from tests.kit.master.core import RecordingOutbox, World, has_pending_writes

NOW = Now(1.0, 2.0)


def durable() -> tuple[RecordingOutbox, Registry, list[str]]:
    outbox = RecordingOutbox()
    return outbox, Registry(outbox, durable=True), []


def weight(value: float) -> reg.Weight:
    return reg.Weight(weight=value)


def test_registry_write_callback_runs_once_and_only_after_the_write_is_stored():
    outbox, registry, done = durable()
    registry.write({"weight/a": weight(2)}, lambda now: done.append("a"), NOW)
    assert (done, has_pending_writes(registry)) == ([], True)
    ((number, changes),) = outbox.writes
    assert changes == {"weight/a": weight(2).SerializeToString()}
    registry.stored(number, NOW)
    assert (done, has_pending_writes(registry)) == (["a"], False)
    registry.stored(number, NOW)
    assert done == ["a"]


def test_pending_registry_writes_are_visible_to_reads():
    _, registry, _ = durable()
    registry.write({"weight/a": weight(2)}, lambda now: None, NOW)
    found = registry.read("weight/a", reg.Weight())
    assert found is not None
    assert found.weight == 2
    assert list(registry.keys("weight/")) == ["weight/a"]
    registry.write({"weight/a": None}, lambda now: None, NOW)
    assert registry.read("weight/a", reg.Weight()) is None


def test_registry_confirmation_runs_the_callbacks_of_all_earlier_writes_in_order():
    outbox, registry, done = durable()
    registry.write({"weight/a": weight(1)}, lambda now: done.append("a"), NOW)
    registry.write({"weight/b": weight(1)}, lambda now: done.append("b"), NOW)
    # This write changes nothing, but the write it depends on is not stored yet.
    registry.write({"weight/b": weight(1)}, lambda now: done.append("again"), NOW)
    assert [dict(changes) for _, changes in outbox.writes][2] == {}
    registry.stored(outbox.writes[1][0], NOW)
    assert done == ["a", "b"]
    registry.stored(outbox.writes[2][0], NOW)
    assert done == ["a", "b", "again"]


def test_no_op_registry_write_completes_at_once_without_storage():
    outbox, registry, done = durable()
    registry.load({"weight/a": weight(1).SerializeToString()})
    registry.write({"weight/a": weight(1), "weight/b": None}, lambda now: done.append("a"), NOW)
    assert (done, outbox.writes) == (["a"], [])


def test_non_durable_registry_runs_callbacks_at_once():
    outbox = RecordingOutbox()
    registry, done = Registry(outbox, durable=False), []
    registry.write({"weight/a": weight(1)}, lambda now: done.append("a"), NOW)
    assert (done, outbox.writes) == (["a"], [])
    assert registry.read("weight/a", reg.Weight()) == weight(1)


def test_simulated_storage_stores_and_confirms_registry_writes():
    world, done = World(Options(durable=True)), []
    changes = {"weight/a": weight(1)}
    world.cluster.registry.write(changes, lambda now: done.append("a"), world.clock.now())
    world.stored()
    assert done == ["a"]
    assert world.records == {"weight/a": weight(1).SerializeToString()}


def test_oversized_registry_record_is_rejected_and_changes_nothing():
    outbox, registry, done = durable()
    much = reg.Agent()
    much.info.hostname = "h" * (MAX_RECORD_BYTES + 1)
    with pytest.raises(TooLarge, match=r"agent/a.*the registry limit is 524288"):
        registry.write({"weight/a": weight(1), "agent/a": much}, lambda now: done.append("a"), NOW)
    assert (done, outbox.writes, has_pending_writes(registry)) == ([], [], False)
    assert registry.read("weight/a", reg.Weight()) is None


def test_registry_write_over_the_total_size_limit_is_rejected():
    outbox, registry, done = durable()
    each = len("weight/000000") + len(weight(1).SerializeToString())
    many = {f"weight/{n:06}": weight(1) for n in range(MAX_WRITE_BYTES // each + 1)}
    with pytest.raises(TooLarge, match=r"records.*the registry limit is 655360"):
        registry.write(many, lambda now: done.append("a"), NOW)
    assert (done, outbox.writes, list(registry.keys(""))) == ([], [], [])
    many.popitem()
    registry.write(many, lambda now: done.append("a"), NOW)
    assert len(outbox.writes) == 1
