"""Dispatch of scheduler calls: sender checks, supported types and refusals."""

import pytest

from master.core.scheduler_calls import HANDLERS
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World

Call = sched.Call


@pytest.fixture
def world():
    made = World()
    yield made
    made.check()


LATER = {Call.UNKNOWN}


def test_every_known_scheduler_call_type_has_a_handler():
    assert set(Call.Type.values()) - {*HANDLERS, Call.ACKNOWLEDGE} == LATER


@pytest.mark.parametrize("kind", sorted(set(HANDLERS) - {Call.SUBSCRIBE, Call.TEARDOWN}))
def test_empty_scheduler_call_of_any_type_keeps_the_framework_connected(world, kind):
    framework = world.framework()
    framework.call(type=kind)
    assert world.cluster.frameworks[framework.id].connected
    assert framework.link not in world.outbox.closed


@pytest.mark.parametrize("kind", [*sorted(LATER), 77, -1, 2**31 - 1])
def test_unsupported_scheduler_call_is_refused_and_the_stream_stays_open(world, kind):
    framework = world.framework()
    framework.call(type=kind)
    (refusal,) = framework.refusals()
    assert refusal.call == (kind if kind in Call.Type.values() else Call.UNKNOWN)
    assert (refusal.code, refusal.field, refusal.value) == ("invalid-value", "type", str(kind))
    framework.call(type=Call.REVIVE)
    assert framework.take() == []


def test_unknown_scheduler_call_types_share_one_counter(world):
    framework = world.framework()
    for kind in range(100, 200):
        framework.call(type=kind)
    assert world.cluster.counters["dropped/call-unknown"] == 100


def test_a_call_in_the_name_of_another_framework_is_refused(world):
    framework, other = world.framework("a"), world.framework("b")
    for kind in (Call.TEARDOWN, 77):
        framework.call(type=kind, framework_id=pb.FrameworkID(value=other.id))
        (refusal,) = framework.refusals()
        assert refusal.field == "framework_id"
    assert other.id in world.cluster.frameworks


def test_scheduler_call_with_its_own_framework_id_is_accepted(world):
    framework = world.framework()
    framework.call(type=Call.REVIVE, framework_id=pb.FrameworkID(value=framework.id))
    assert framework.take() == []
    assert world.cluster.counters["calls"] == 1


@pytest.mark.parametrize(("kind", "name"), [(Call.ACCEPT, "ACCEPT"), (77, "77")])
def test_scheduler_call_before_subscribe_gets_an_error_and_closes_the_stream(world, kind, name):
    link = world.link()
    world.core.framework_call(link, Call(type=kind), world.clock.now())
    (event,) = world.outbox.take(link)
    assert event.type == sched.Event.ERROR
    assert event.error.message == f"{name} before SUBSCRIBE, or after the framework was removed"
    assert link in world.outbox.closed


def test_scheduler_call_after_teardown_gets_an_error(world):
    framework = world.framework()
    framework.call(type=Call.TEARDOWN)
    framework.call(type=Call.REVIVE)
    (event,) = framework.take()
    assert event.type == sched.Event.ERROR


def test_refused_scheduler_call_reports_the_field_and_reason_and_is_counted(world):
    framework = world.framework()
    framework.call(type=Call.SUPPRESS, suppress=Call.Suppress(roles=["nonsense"]))
    (refusal,) = framework.refusals()
    assert refusal == sched.Event.Refused(
        call=Call.SUPPRESS,
        code="invalid-value",
        field="suppressed_roles",
        value="nonsense",
        message="suppressed_roles: 'nonsense': is not a role of the framework",
    )
    (tally,) = world.cluster.frameworks[framework.id].refusals.values()
    assert tally.message.startswith("SUPPRESS: suppressed_roles")
    assert (tally.count, tally.last_wall_s) == (1, world.clock.wall_s)
    assert world.outbox.drops[-1][0] == "call-suppress"
