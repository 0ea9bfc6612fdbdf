"""Standby schedulers: queueing, promotion and the events that they get."""

from __future__ import annotations

from typing import Any

import pytest

from master.core.explain import findings
from master.core.state.cluster import Options
from mesos_py.model.task_states import TASK_RUNNING
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import FakeFramework, FCall, World

Event = sched.Event
HOLD_S = Options().standby_hold_s


class Instance(FakeFramework):
    """One of a framework's scheduler processes, with its own streams."""

    def __init__(self, world: World, name: str, **info: Any) -> None:
        info.setdefault("failover_timeout", 0.0)
        proto = pb.FrameworkInfo(name="fw", user="nobody", id=pb.FrameworkID(value="fw"), **info)
        proto.hostname = f"host-{name}"
        super().__init__(world, proto)
        self.name = name
        self.attempt = 0

    def come(self, standby: bool = True, **fields: Any) -> list[str]:
        """Subscribe on a new stream and return the events received."""
        self.attempt += 1
        fields.setdefault("instance", self.name)
        fields.setdefault("attempt", self.attempt)
        return event_names(self.subscribe(standby=standby, **fields))

    def received(self) -> list[str]:
        return event_names(self.take())

    @property
    def closed(self) -> str | None:
        return self.world.outbox.closed.get(self.link)


def event_names(events: list[Any]) -> list[str]:
    """Return events as strings: STANDBY with the queue position, ERROR with its message."""
    words = []
    for event in events:
        word = Event.Type.Name(event.type)
        if event.type == Event.STANDBY:
            word += f" {event.standby.ahead}"
        elif event.type == Event.ERROR:
            word += f" {event.error.message}"
        words.append(word)
    return words


def instances(world: World, *names: str, **info: Any) -> list[Instance]:
    """Subscribe instances: the first is active and the others wait in order."""
    made = [Instance(world, name, **info) for name in names]
    assert made[0].come(was_active=True) == ["SUBSCRIBED"]
    for ahead, each in enumerate(made[1:]):
        assert each.come() == [f"STANDBY {ahead}"]
    return made


@pytest.fixture
def world():
    made = World()
    yield made
    made.check()


# ---- Who waits -------------------------------------------------------------------


def test_first_standby_of_an_unknown_framework_is_promoted_after_the_promotion_delay(world: World):
    one = Instance(world, "one")
    assert one.come() == ["STANDBY 0"]
    world.check()
    world.advance(HOLD_S - 0.1)
    assert one.received() == []
    world.advance(0.1)
    assert one.received() == ["SUBSCRIBED"]


def test_first_standby_is_active_immediately_with_a_zero_promotion_delay():
    world = World(Options(standby_hold_s=0.0))
    one = Instance(world, "one")
    assert one.come() == ["SUBSCRIBED"]
    world.check()


def test_previously_active_scheduler_skips_the_standby_promotion_delay(world: World):
    one, two = Instance(world, "one"), Instance(world, "two")
    assert one.come() == ["STANDBY 0"]
    assert two.come(was_active=True) == ["SUBSCRIBED"]
    world.advance(10 * HOLD_S)
    assert one.received() == []
    two.disconnect()
    assert one.received() == ["SUBSCRIBED"]


def test_previously_active_scheduler_waits_if_another_is_active(world: World):
    instances(world, "one")
    assert Instance(world, "two").come(was_active=True) == ["STANDBY 0"]


def test_non_standby_subscriber_ends_the_promotion_delay_and_becomes_active(world: World):
    one, plain = Instance(world, "one"), Instance(world, "plain")
    assert one.come() == ["STANDBY 0"]
    assert plain.come(standby=False) == ["SUBSCRIBED"]
    world.advance(10 * HOLD_S)
    assert one.received() == []


def test_standby_of_a_recovered_framework_waits_for_the_previously_active_scheduler(world: World):
    agent = world.agent()
    agent.disconnect()
    task = agent.task("t", "fw", TASK_RUNNING)
    info = pb.FrameworkInfo(name="fw", user="nobody", id=pb.FrameworkID(value="fw"))
    agent.register(tasks=[task], frameworks=[info])
    one = Instance(world, "one")
    assert one.come() == ["STANDBY 0"]
    framework = world.cluster.frameworks["fw"]
    assert "1 standby waits up to 2 s for the previously active instance" in findings(
        world.cluster, framework, world.clock.now()
    )
    world.advance(HOLD_S)
    assert one.received() == ["SUBSCRIBED"]
    assert "t" in framework.tasks


def test_standby_takes_over_a_disconnected_framework_immediately(world: World):
    (one,) = instances(world, "one", failover_timeout=60.0)
    one.disconnect()
    assert Instance(world, "two", failover_timeout=60.0).come() == ["SUBSCRIBED"]
    world.advance(100)
    assert "fw" in world.cluster.frameworks


def test_master_stall_does_not_expire_the_standby_promotion_delay(world: World):
    one = Instance(world, "one")
    one.come()
    world.clock.advance(60)
    world.core.tick(world.clock.now())
    assert one.received() == []
    world.advance(61)
    assert one.received() == ["SUBSCRIBED"]


def test_standby_without_a_framework_id_is_refused(world: World):
    framework = FakeFramework(world, pb.FrameworkInfo(name="f", user="nobody"))
    events = framework.subscribe(standby=True)
    assert event_names(events) == ["ERROR framework_info.id: '': is required for a standby"]


@pytest.mark.parametrize(
    ("info", "fields", "reason"),
    [
        ({"principal": "other"}, {}, "cannot change from ''"),
        ({"role": "a b"}, {}, "framework_info.role"),
        ({"failover_timeout": -1.0}, {}, "failover_timeout"),
        ({}, {"suppressed_roles": ["other"]}, "is not a role of the framework"),
        ({}, {"protocol_version": 99}, "speaks protocol 99"),
    ],
)
def test_standby_subscription_is_validated_like_a_normal_one(
    world: World, info: dict[str, Any], fields: dict[str, Any], reason: str
):
    instances(world, "one")
    two = Instance(world, "two", **info)
    [error] = two.come(**fields)
    assert error.startswith("ERROR")
    assert reason in error
    assert two.closed is not None


def test_standbys_beyond_max_standbys_are_refused():
    world = World(Options(max_standbys=2))
    instances(world, "one", "two", "three")
    four = Instance(world, "four")
    assert four.come() == ["ERROR framework fw: 2 standbys are already waiting; the limit is 2"]
    assert four.closed is not None
    world.check()


def test_standby_of_a_removed_framework_is_refused(world: World):
    (one,) = instances(world, "one")
    one.call(type=FCall.TEARDOWN)
    assert Instance(world, "two").come() == ["ERROR framework fw: Framework has been removed"]


# ---- Promotion -------------------------------------------------------------------


def test_next_standby_is_promoted_as_soon_as_the_active_instance_disconnects(world: World):
    one, two, three = instances(world, "one", "two", "three")
    agent = world.agent()
    offer = one.start("t")
    agent.report("t", TASK_RUNNING, one)
    one.disconnect()
    assert two.received() == ["SUBSCRIBED"]
    assert three.received() == ["STANDBY 0"]
    assert "t" in world.cluster.frameworks["fw"].tasks
    assert offer.id.value not in world.cluster.offers
    world.advance(3600)
    assert "fw" in world.cluster.frameworks


def test_standby_promotion_invalidates_the_old_instances_offers_and_filters(world: World):
    one, two = instances(world, "one", "two")
    world.agent()
    (first,) = one.offers()
    one.decline(first, refuse_s=3600)
    one.disconnect()
    two.received()
    (second,) = two.offers()
    two.launch(first, world.task("t"))
    [status] = two.updates()
    assert status.reason == pb.TaskStatus.REASON_INVALID_OFFERS
    assert second.id.value in world.cluster.offers


def test_status_updates_go_to_the_promoted_standby_scheduler(world: World):
    one, two = instances(world, "one", "two")
    agent = world.agent()
    one.start("t")
    one.disconnect()
    two.received()
    agent.report("t", TASK_RUNNING, two)
    assert [status.task_id.value for status in two.updates()] == ["t"]


def test_non_standby_subscriber_displaces_only_the_active_scheduler(world: World):
    one, two = instances(world, "one", "two")
    plain = Instance(world, "plain")
    assert plain.come(standby=False) == ["SUBSCRIBED"]
    assert one.received() == ["ERROR Framework failed over"]
    assert two.received() == []
    one.disconnect()
    assert two.received() == []
    plain.disconnect()
    assert two.received() == ["SUBSCRIBED"]


def test_standbys_framework_info_is_applied_on_promotion(world: World):
    one, two = instances(world, "one", "two")
    two.info.role = "other"
    two.disconnect()
    two.come()
    assert world.cluster.frameworks["fw"].roles == ("*",)
    one.disconnect()
    assert world.cluster.frameworks["fw"].roles == ("other",)
    assert world.cluster.frameworks["fw"].info.hostname == "host-two"


def test_standby_that_fails_validation_at_promotion_is_skipped(world: World):
    one = Instance(world, "one", principal="a")
    two = Instance(world, "two", principal="b")
    three = Instance(world, "three", principal="a")
    for each in (one, two, three):
        each.come()  # the principal is not known yet
    world.advance(HOLD_S)
    assert one.received() == ["STANDBY 0", "SUBSCRIBED"][1:]
    two.received(), three.received()
    one.disconnect()
    [error] = two.received()
    assert "cannot change from 'a'" in error
    assert two.closed is not None
    assert three.received() == ["SUBSCRIBED"]


def test_failover_timeout_runs_when_all_standbys_are_refused(world: World):
    one = Instance(world, "one", principal="a", failover_timeout=60.0)
    two = Instance(world, "two", principal="b")
    one.come(), two.come()
    world.advance(HOLD_S)
    one.disconnect()
    world.check()
    assert not world.cluster.frameworks["fw"].connected
    world.advance(61)
    assert "fw" in world.cluster.completed_frameworks


def test_expired_failover_timeout_promotes_a_standby_during_the_promotion_delay(world: World):
    (one,) = instances(world, "one", failover_timeout=60.0)
    one.disconnect()
    world.cluster.frameworks["fw"].recovered = True
    two = Instance(world, "two")
    assert two.come() == ["STANDBY 0"]
    world.cluster.timers.set(("failover", "fw"), world.clock.now().monotonic_s)
    world.core.tick(world.clock.now())
    assert two.received() == ["SUBSCRIBED"]


def test_repeated_failovers_promote_scheduler_instances_in_queue_order(world: World):
    waiting = instances(world, "one", "two", "three")
    for _ in range(9):
        active = waiting.pop(0)
        active.disconnect()
        assert waiting[0].received() == ["SUBSCRIBED"]
        assert waiting[1].received() == ["STANDBY 0"]
        assert active.come(was_active=True) == ["STANDBY 1"]
        waiting.append(active)
        world.check()
    assert world.cluster.counters["standbys_promoted"] == 9
    assert world.cluster.counters["standbys_joined"] == 11


# ---- Waiting ---------------------------------------------------------------------


def test_standbys_get_their_new_queue_position_when_one_ahead_leaves(world: World):
    one, two, three, four = instances(world, "one", "two", "three", "four")
    three.disconnect()
    assert two.received() == []
    assert four.received() == ["STANDBY 1"]
    world.check()
    two.disconnect()
    four.disconnect()
    one.disconnect()
    assert not world.cluster.standbys
    assert "fw" in world.cluster.completed_frameworks  # the failover timeout is 0


def test_standby_event_includes_framework_id_master_info_and_heartbeat_interval(world: World):
    instances(world, "one")
    two = Instance(world, "two")
    two.come()
    world.outbox.to.clear()
    two.disconnect()
    [standby] = [e.standby for e in two.subscribe(standby=True)]
    assert standby.framework_id.value == "fw"
    assert standby.heartbeat_interval_seconds == world.cluster.options.heartbeat_s
    assert standby.master_info.id == "m"
    assert standby.protocol_version == 1


def test_standbys_get_heartbeats_while_they_wait(world: World):
    _, two, three = instances(world, "one", "two", "three")
    world.outbox.to.clear()
    world.advance(world.cluster.options.heartbeat_s)
    for each in (two, three):
        kinds = [event.type for event in world.outbox.take(each.link)]
        assert kinds == [Event.HEARTBEAT]
    two.disconnect()
    three.disconnect()
    world.advance(10 * world.cluster.options.heartbeat_s)
    assert two.link not in world.outbox.to


@pytest.mark.parametrize("kind", sorted(set(FCall.Type.values()) - {FCall.UNKNOWN}))
def test_every_call_from_a_standby_scheduler_is_refused(world: World, kind: int):
    one, two = instances(world, "one", "two")
    two.call(type=kind)
    [refusal] = two.refusals()
    assert (refusal.call, refusal.code) == (kind, "refused")
    assert "is a standby" in refusal.message
    assert "fw" in world.cluster.frameworks
    assert one.received() == []
    assert two.closed is None


def test_unknown_call_type_from_a_standby_is_refused(world: World):
    _, two = instances(world, "one", "two")
    two.call(type=4711)
    [refusal] = two.refusals()
    assert refusal.call == FCall.UNKNOWN
    assert world.cluster.counters["dropped/standby-call"] == 1


# ---- Streams of one process --------------------------------------------------------


def test_reconnecting_standby_keeps_its_queue_position(world: World):
    _, two, three = instances(world, "one", "two", "three")
    old = two.link
    assert two.come() == ["STANDBY 0"]
    assert old in world.outbox.closed
    world.core.framework_disconnected(old, world.clock.now())
    assert three.received() == []
    assert len(world.cluster.standbys["fw"]) == 2


def test_reconnecting_standby_is_accepted_even_at_max_standbys():
    world = World(Options(max_standbys=1))
    _, two = instances(world, "one", "two")
    assert two.come() == ["STANDBY 0"]
    world.check()


def test_reconnecting_active_scheduler_does_not_wait_behind_its_old_stream(world: World):
    one, two = instances(world, "one", "two")
    old = one.link
    assert one.come(was_active=True) == ["SUBSCRIBED"]
    assert two.received() == []
    world.core.framework_disconnected(old, world.clock.now())
    assert two.received() == []


def test_scheduler_that_resubscribes_as_active_leaves_the_standby_queue(world: World):
    _, two, three = instances(world, "one", "two", "three")
    assert two.come(standby=False) == ["SUBSCRIBED"]
    assert three.received() == ["STANDBY 0"]


def test_standby_whose_new_stream_is_refused_leaves_the_queue(world: World):
    _, two, three = instances(world, "one", "two", "three")
    [error] = two.come(suppressed_roles=["none"])
    assert error.startswith("ERROR")
    assert three.received() == ["STANDBY 0"]


def test_scheduler_stream_with_an_older_attempt_number_is_closed(world: World):
    _, two = instances(world, "one", "two")
    two.come(attempt=9)
    late = Instance(world, "two")
    assert late.come(attempt=3) == []
    assert late.closed == "superseded by a newer stream of the framework"
    assert two.closed is None


def test_unnamed_scheduler_instances_are_treated_as_distinct(world: World):
    instances(world, "one")
    nameless = [Instance(world, "") for _ in range(2)]
    assert [each.come() for each in nameless] == [["STANDBY 0"], ["STANDBY 1"]]


# ---- Ends ------------------------------------------------------------------------


@pytest.mark.parametrize("by_operator", [False, True])
def test_teardown_also_disconnects_all_standbys(world: World, by_operator: bool):
    one, two, three = instances(world, "one", "two", "three")
    if by_operator:
        world.core.teardown("fw", world.clock.now())
    else:
        one.call(type=FCall.TEARDOWN)
    for each in (two, three):
        assert each.received() == ["ERROR Framework has been removed"]
        assert each.closed is not None
        each.disconnect()
    assert not world.cluster.standbys
    assert not world.cluster.standby_of_link


def test_explain_reports_the_number_of_standbys(world: World):
    one, two, three = instances(world, "one", "two", "three")
    framework = world.cluster.frameworks["fw"]
    found = findings(world.cluster, framework, world.clock.now())
    assert "2 standbys wait behind its active instance" in found
    names = [each.name for each in world.cluster.standbys["fw"]]
    assert names == ["host-two two", "host-three three"]
    three.disconnect()
    found = findings(world.cluster, framework, world.clock.now())
    assert "1 standby waits behind its active instance" in found
    nameless = FakeFramework(world, pb.FrameworkInfo(name="fw", id=one.info.id))
    nameless.subscribe(standby=True)
    assert world.cluster.standbys["fw"][-1].name == f"link {nameless.link}"
    two.disconnect()
