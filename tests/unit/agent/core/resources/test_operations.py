"""Dynamic reservations on the agent: checkpointing, reporting and recovery."""

import pytest

from agent.core.resources import operations
from agent.core.state import operation_updates
from agent.core.state.effects import SendMaster
from agent.core.state.journal import RESERVED_KEY, Kind
from agent.core.state.operation_updates import MAX_REMEMBERED
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.reservation_keys import key_of
from mesos_py.resources.vector import EMPTY
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent import core
from tests.kit.agent.core import FRAMEWORK, AgentWorld, command, framework_info
from tests.kit.master.reserving import amount, by, reserve, unreserve

Event = agent_pb2.Event
Call = agent_pb2.Call
ADS = by("ads", "alice")
TWO = amount(ADS, cpus=2)
TOTAL = amount(cpus=8, mem=1024)
# Simulated time that passes without any message.
HOUR_S = 3600


@pytest.fixture
def world():
    return AgentWorld()


def apply(world, info, number=1, framework=FRAMEWORK):
    """Apply the operation and return the updates that the agent sends to the master."""
    operation = pb.Operation(info=info, uuid=pb.UUID(value=uuid(number)))
    operation.framework_id.value = framework
    order = Event.ApplyOperation(operation=operation)
    if info.HasField("id"):
        order.framework_info.CopyFrom(framework_info())
    effects = world.master(Event(type=Event.APPLY_OPERATION, apply_operation=order))
    return reported_operations(effects)


def reported_operations(effects):
    calls = [effect.call for effect in effects if isinstance(effect, SendMaster)]
    return [c.update_operation.operation for c in calls if c.type == Call.UPDATE_OPERATION]


def uuid(number):
    return number.to_bytes(16, "big")


def acknowledge(world, number=1):
    order = Event.AcknowledgeOperation(uuid=pb.UUID(value=uuid(number)))
    world.master(Event(type=Event.ACKNOWLEDGE_OPERATION, acknowledge_operation=order))


def registered(world):
    return world.core.register_call("v", 1).register


def has(world):
    return world.core.state.total


def test_reserve_without_an_operation_id_is_applied_with_no_status_update(world):
    assert not apply(world, reserve(TWO))
    assert has(world) == TWO + amount(cpus=6, mem=1024)
    reported = registered(world)
    assert Resources.from_proto("it", reported.reserved) == TWO
    assert not reported.operations
    assert Resources.from_proto("it", reported.agent_info.resources) == TOTAL


def test_unreserve_restores_the_configured_resources(world):
    apply(world, reserve(TWO), 1)
    apply(world, unreserve(amount(ADS, cpus=1)), 2)
    assert has(world) == amount(ADS, cpus=1) + amount(cpus=7, mem=1024)
    apply(world, unreserve(amount(ADS, cpus=1)), 3)
    assert has(world) == TOTAL
    assert not registered(world).reserved


def test_reservation_survives_an_agent_restart(world):
    apply(world, reserve(TWO))
    world.restart()
    assert has(world).contains(TWO)
    assert Resources.from_proto("it", registered(world).reserved) == TWO


def test_cleanly_stopped_agent_registers_without_id_and_keeps_reservations(world):
    """Keep only the reservation record, as Checkpoint.end does."""
    apply(world, reserve(TWO, "op"))
    world.records = {(Kind.RESERVED, RESERVED_KEY): world.records[Kind.RESERVED, RESERVED_KEY]}
    assert world.restart().info is None
    reported = registered(world)
    assert not reported.agent_info.HasField("id")
    assert Resources.from_proto("it", reported.reserved) == TWO
    assert not reported.operations


def test_operation_update_is_retried_until_acknowledged(world):
    (first,) = apply(world, reserve(TWO, "op"))
    assert first.latest_status.state == pb.OPERATION_FINISHED
    assert first.latest_status.operation_id.value == "op"
    assert first.latest_status.uuid.value == first.uuid.value == uuid(1)
    assert reported_operations(world.advance(9)) == []
    assert reported_operations(world.advance(1)) == [first]
    assert reported_operations(world.advance(19)) == []
    assert reported_operations(world.advance(1)) == [first]
    acknowledge(world)
    assert reported_operations(world.advance(HOUR_S)) == []
    assert not registered(world).operations
    assert not [kind for kind, _ in world.records if kind is Kind.OPERATION]
    assert has(world).contains(TWO)


def test_unacknowledged_operation_and_its_framework_survive_a_restart(world):
    (first,) = apply(world, reserve(TWO, "op"))
    world.restart()
    reported = registered(world)
    assert list(reported.operations) == [first]
    assert [each.id.value for each in reported.frameworks] == [FRAMEWORK]
    world.register()
    assert reported_operations(world.effects) == [first]


def test_operation_update_is_resent_on_reconnect_or_scheduler_failover(world):
    (first,) = apply(world, reserve(TWO, "op"))
    world.core.on_disconnected()
    assert reported_operations(world.advance(HOUR_S)) == []
    world.effects.clear()
    world.register()
    assert reported_operations(world.effects) == [first]
    assert reported_operations(world.scheduler_resubscribed()) == [first]


def test_reservation_stays_after_its_framework_is_removed(world):
    apply(world, reserve(TWO, "op"))
    world.shut_down_framework()
    assert not registered(world).operations
    assert not registered(world).frameworks
    assert reported_operations(world.advance(HOUR_S)) == []
    assert has(world).contains(TWO)


def test_reservations_are_checkpointed_once_per_batch_of_operations(world, monkeypatch):
    """Cover a bug: writing all reservations after each operation took an agent minutes."""
    written = []
    to_proto = Resources.to_proto

    def counted(it):
        written.append(it)
        return to_proto(it)

    monkeypatch.setattr(Resources, "to_proto", counted)
    orders = [reserve(amount(by("ads", f"p{number}"), mem=1)) for number in range(20)]
    written.clear()
    for number, info in enumerate(orders):
        operation = pb.Operation(info=info, uuid=pb.UUID(value=uuid(number)))
        order = Event.ApplyOperation(operation=operation)
        event = Event(type=Event.APPLY_OPERATION, apply_operation=order)
        world.core.on_master_event(event, world.clock.now())
    assert written == []
    world.collect()
    assert written == [world.core.state.reserved]


def test_duplicate_reservation_operation_is_applied_once(world):
    apply(world, reserve(TWO))
    apply(world, reserve(TWO))
    assert has(world) == TWO + amount(cpus=6, mem=1024)
    assert "operation has come twice" in world.drops()


def test_set_of_seen_operation_uuids_is_bounded(world):
    for number in range(MAX_REMEMBERED + 1):
        apply(world, reserve(amount(ADS, mem=0.001)), number)
    assert len(world.core.state.operations._seen) == MAX_REMEMBERED


@pytest.mark.parametrize(
    ("operation", "why"),
    [
        (reserve(amount(ADS, cpus=9), "op"), "9 requested, 8 available"),
        (unreserve(TWO), "2 requested, 0 available"),
        (pb.Offer.Operation(type=pb.Offer.Operation.CREATE_DISK), "is not supported"),
    ],
)
def test_impossible_reservation_operation_is_dropped_once_and_changes_nothing(
    world, operation, why
):
    (reported,) = apply(world, operation)
    assert reported.latest_status.state == pb.OPERATION_DROPPED
    assert why in reported.latest_status.message
    assert has(world) == TOTAL
    assert reported_operations(world.advance(HOUR_S)) == []
    assert not registered(world).operations


def test_reservation_over_the_agents_size_limit_is_dropped(world, monkeypatch):
    """Enforce the limit, because an agent too large to register would be lost with its tasks."""
    names = [key_of("mem", by("ads", f"p{number}")) for number in range(3)]
    monkeypatch.setattr(operations, "MAX_RESERVED_BYTES", len(names[0]) + len(names[1]))
    for number in range(2):
        assert not apply(world, reserve(amount(by("ads", f"p{number}"), mem=1)), number)
    before = has(world)
    (reported,) = apply(world, reserve(amount(by("ads", "p2"), mem=1)), 2)
    assert reported.latest_status.state == pb.OPERATION_DROPPED
    assert "this agent's reservations would be" in reported.latest_status.message
    assert has(world) == before
    assert not apply(world, unreserve(amount(by("ads", "p1"), mem=1)), 3)
    assert not apply(world, reserve(amount(by("ads", "p2"), mem=1)), 4)


def test_reservation_operations_are_dropped_while_too_many_are_unacknowledged(world, monkeypatch):
    (first,) = apply(world, reserve(amount(ADS, mem=1), "op1"), 1)
    monkeypatch.setattr(operation_updates, "MAX_WAITING_BYTES", 2 * first.ByteSize())
    apply(world, reserve(amount(ADS, mem=1), "op2"), 2)
    world.restart()
    world.register()
    world.effects.clear()
    (reported,) = apply(world, reserve(amount(ADS, mem=1), "op3"), 3)
    assert reported.latest_status.state == pb.OPERATION_DROPPED
    assert "2 operations on this agent were not acknowledged" in reported.latest_status.message
    assert not apply(world, reserve(amount(ADS, mem=1)), 4)
    acknowledge(world, 1)
    (done,) = apply(world, reserve(amount(ADS, mem=1), "op5"), 5)
    assert done.latest_status.state == pb.OPERATION_FINISHED
    assert Resources.from_proto("it", registered(world).reserved) == amount(ADS, mem=4)


def test_acknowledgement_of_an_unknown_operation_is_ignored(world):
    acknowledge(world)
    assert "acknowledgement of an unknown operation" in world.drops()


def test_task_on_reserved_resources_is_recovered_after_a_restart(world):
    apply(world, reserve(TWO))
    task = command("t1")
    task.ClearField("resources")
    task.resources.extend(TWO.to_proto())
    world.run(task)
    world.started("t1")
    world.restart()
    (saved,) = world.core.saved_containers()
    assert saved.resources == TWO


def test_agent_refuses_to_start_with_fewer_resources_than_are_reserved(world, monkeypatch):
    apply(world, reserve(amount(ADS, cpus=7)))
    less = pb.AgentInfo(hostname="host", resources=amount(cpus=6, mem=1024).to_proto())
    monkeypatch.setattr(core, "agent_info", lambda: less)
    with pytest.raises(InvalidValue, match=r"7 requested, 6 available.*--recover forget"):
        world.restart()


def test_restart_with_more_resources_keeps_the_reservations(world, monkeypatch):
    apply(world, reserve(amount(ADS, cpus=7)))
    more = pb.AgentInfo(hostname="host", resources=amount(cpus=10).to_proto())
    monkeypatch.setattr(core, "agent_info", lambda: more)
    world.restart()
    assert has(world) == amount(ADS, cpus=7) + amount(cpus=3)


def test_corrupt_reservation_record_prevents_agent_start(world):
    """Refuse to start, because continuing would give away reserved resources."""
    apply(world, reserve(TWO))
    with pytest.raises(InvalidValue, match=r"reservations record.*cannot be read"):
        world.restart(damaged={(Kind.RESERVED, RESERVED_KEY)})


def test_corrupt_operation_record_loses_only_its_status_update(world):
    apply(world, reserve(TWO, "op"))
    restored = world.restart(damaged={(Kind.OPERATION, (uuid(1).hex(),))})
    assert len(restored.damaged) == 1
    assert not registered(world).operations
    assert has(world).contains(TWO)


def test_agent_without_reservations_checkpoints_no_reservation_records(world):
    world.run(command("t1"))
    world.restart()
    assert world.core.state.reserved is EMPTY
    assert not {Kind.RESERVED, Kind.OPERATION} & {kind for kind, _ in world.records}


def test_agent_reuses_framework_info_from_a_dropped_operation_for_later_operations(world):
    """Keep the framework info even if the first operation is dropped."""
    first, second = reserve(amount(ADS, cpus=9), "a"), reserve(TWO, "b")
    (outcome,) = apply(world, first, 1)
    assert outcome.latest_status.state == pb.OPERATION_DROPPED
    operation = pb.Operation(info=second, uuid=pb.UUID(value=uuid(2)))
    operation.framework_id.value = FRAMEWORK
    order = Event.ApplyOperation(operation=operation)
    (outcome,) = reported_operations(
        world.master(Event(type=Event.APPLY_OPERATION, apply_operation=order))
    )
    assert outcome.latest_status.state == pb.OPERATION_FINISHED
    assert [each.id.value for each in registered(world).frameworks] == [FRAMEWORK]
