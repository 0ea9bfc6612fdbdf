"""An agent's registry record: each change preserves the fields that others have set."""

from typing import Any

from master.core.agents import registry_record
from master.core.state.cluster import Options
from mesos_py.v1 import registry_pb2 as reg
from tests.kit.master.core import World


def altered(**fields):
    def alter(record: reg.Agent) -> None:
        for name, value in fields.items():
            setattr(record, name, value)

    return alter


def test_agent_record_change_keeps_other_fields_and_is_readable_before_it_is_persisted():
    world = World(Options(durable=True))
    done: list[Any] = []
    now = world.clock.now()

    def put_info(record):
        record.info.hostname = "web1"

    registry_record.change(world.cluster, "a1", put_info, registry_record.noop, now)
    registry_record.change(world.cluster, "a1", altered(deactivated=True), done.append, now)
    found = registry_record.record_of(world.cluster, "a1")
    assert found is not None
    assert (found.info.hostname, found.deactivated) == ("web1", True)
    assert done == []
    world.stored()
    assert done == [now]
    assert reg.Agent.FromString(world.records["agent/a1"]) == found


def test_agent_record_lookup_returns_a_copy():
    world = World(Options(durable=True))
    now = world.clock.now()
    registry_record.change(
        world.cluster, "a1", altered(deactivated=True), registry_record.noop, now
    )
    found = registry_record.record_of(world.cluster, "a1")
    assert found is not None
    found.deactivated = False
    again = registry_record.record_of(world.cluster, "a1")
    assert again is not None
    assert again.deactivated


def test_removed_agent_record_is_invisible_before_the_removal_is_persisted():
    world = World(Options(durable=True))
    done: list[Any] = []
    now = world.clock.now()
    registry_record.change(
        world.cluster, "a1", altered(deactivated=True), registry_record.noop, now
    )
    world.stored()
    registry_record.remove(world.cluster, "a1", done.append, now)
    assert registry_record.record_of(world.cluster, "a1") is None
    assert (done, list(world.records)) == ([], ["agent/a1"])
    world.stored()
    assert (done, world.records) == ([now], {})
