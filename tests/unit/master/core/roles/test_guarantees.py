"""When and how frameworks are notified of their guaranteed share."""

import pytest

from master.core.roles import guarantees
from mesos_py.resources import Resources
from mesos_py.v1 import scheduler_pb2 as sched
from tests.kit.master.scripted import ScriptedWorld


@pytest.fixture
def world():
    made = ScriptedWorld()
    yield made
    made.check()


def reported_guarantees(framework):
    return [
        str(Resources.from_proto("guarantee", event.guarantee.resources))
        for event in framework.take()
        if event.type == sched.Event.GUARANTEE
    ]


def change(world):
    """Trigger an allocation cycle."""
    world.cluster.request_allocation(world.clock.now())
    world.settle()


def said_at_subscription(framework):
    (subscribed, *_) = framework.subscribe()
    return str(Resources.from_proto("share", subscribed.subscribed.guaranteed_share))


def test_guarantee_is_sent_in_subscribed_and_not_repeated_as_an_event(world):
    framework = world.framework(failover_timeout=60.0)
    world.script.guaranteed = {framework.id: {"cpus": 2500, "gpus": 0}}
    assert said_at_subscription(framework) == "cpus:2.5"
    change(world)
    world.advance(5)
    assert reported_guarantees(framework) == []


def test_changed_guarantee_is_sent_to_the_framework_once(world):
    framework = world.framework()
    world.advance(2)
    world.script.guaranteed = {framework.id: {"cpus": 1000}}
    change(world)
    change(world)
    world.advance(5)
    assert reported_guarantees(framework) == ["cpus:1"]
    world.script.guaranteed = {}
    change(world)
    world.advance(2)
    assert reported_guarantees(framework) == [""]


def test_rapid_guarantee_changes_are_coalesced(world):
    framework = world.framework()
    world.advance(5)
    framework.take()
    asked = world.script.asked_guarantees
    for cpus in range(1, 90):
        world.script.guaranteed = {framework.id: {"cpus": cpus * 1000}}
        change(world)
    world.advance(2)
    assert world.script.asked_guarantees - asked <= 3
    assert reported_guarantees(framework)[-1] == "cpus:89"


def test_idle_master_does_not_recompute_guarantees(world):
    world.framework()
    world.advance(5)
    asked = world.script.asked_guarantees
    world.advance(60)
    assert world.script.asked_guarantees == asked


def test_guarantee_changed_while_disconnected_is_sent_on_resubscribe(world):
    framework = world.framework(failover_timeout=60.0)
    framework.disconnect()
    world.script.guaranteed = {framework.id: {"cpus": 1000}}
    change(world)
    world.advance(2)
    assert said_at_subscription(framework) == "cpus:1"


def test_guarantee_notifications_are_deferred_when_many_frameworks_subscribe_at_once(world):
    class Known(dict):
        def get(self, key, default=None):
            return {"cpus": 1000}

    world.script.guaranteed = Known()
    frameworks = [world.framework(str(n)) for n in range(guarantees.MAX_LOOKUPS + 5)]
    assert world.script.asked_guarantees == guarantees.MAX_LOOKUPS
    world.advance(3)
    received = [reported_guarantees(framework) for framework in frameworks]
    assert received == [[]] * guarantees.MAX_LOOKUPS + [["cpus:1"]] * 5


def test_subscription_succeeds_when_the_guarantee_lookup_fails(world):
    def fail(view):
        raise RuntimeError("broken")

    world.script.guarantees = fail
    framework = world.framework()
    assert framework.id
    assert world.cluster.counters["dropped/guarantees-failed"] >= 1
