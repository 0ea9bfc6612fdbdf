"""The phase of a drain in which the master waits for batch tasks and services."""

import math

import pytest

from master.core.agents import draining
from mesos_py.model.task_units import UnitLabels
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.draining import Scene


def drained(deadline_s, service="web"):
    scene = Scene()
    world = scene.world
    world.cluster.frameworks[scene.framework.id].tasks["t1"]._unit = UnitLabels(service=service)
    config, now = pb.DrainConfig(), world.clock.now()
    draining.drain(
        world.cluster, scene.agent.id, config, lambda _: None, now, deadline_s=deadline_s
    )
    world.stored()
    world.advance(0.5)
    return scene


def inverse_offers(scene):
    return [
        offer for each in scene.framework.take() for offer in each.inverse_offers.inverse_offers
    ]


def is_told_to_kill(scene):
    return any(each.drain.HasField("config") for each in scene.agent.take())


@pytest.mark.parametrize("deadline_s", [None, 0])
@pytest.mark.parametrize("service", ["web", ""])
def test_drain_without_time_kills_at_once_and_asks_nobody(deadline_s, service):
    scene = drained(deadline_s, service)
    assert (is_told_to_kill(scene), inverse_offers(scene)) == (True, [])


def test_batch_task_runs_until_the_deadline_and_its_framework_is_only_warned_once():
    scene = drained(10, service="")
    scene.world.advance(9)
    events = scene.framework.take()

    [warning] = [each.update.status.warning for each in events if each.HasField("update")]
    assert warning.startswith("Its agent is being drained, and stops it at ")
    assert not any(each.HasField("inverse_offers") for each in events)
    assert not is_told_to_kill(scene)
    scene.world.advance(1)
    assert is_told_to_kill(scene)


def test_drain_without_a_deadline_ends_when_the_batch_task_does():
    scene = drained(math.inf, service="")
    scene.world.advance(30)
    assert not is_told_to_kill(scene)
    assert not any(each.HasField("update") for each in scene.framework.take())

    scene.end()

    assert scene.drained()


def test_drain_still_waits_for_a_batch_task_after_its_agent_was_unreachable():
    scene = drained(math.inf, service="")
    scene.cut_off()
    assert scene.row.evacuating

    events = scene.reregister(**scene.running())
    scene.world.advance(5)

    assert not any(each.drain.HasField("config") for each in [*events, *scene.agent.take()])


def test_drain_waits_for_a_silent_framework_until_the_stored_deadline():
    scene = drained(10)
    (offer,) = inverse_offers(scene)
    assert offer.draining
    assert offer.unavailability.start == scene.record().drain_info.deadline
    scene.world.advance(9)
    assert not is_told_to_kill(scene)
    scene.world.advance(1)
    assert is_told_to_kill(scene)


@pytest.mark.parametrize("answer", ["ACCEPT", "DECLINE"])
def test_drain_does_not_wait_for_a_framework_that_declines(answer):
    scene = drained(600)
    (offer,) = inverse_offers(scene)
    call = f"{answer}_INVERSE_OFFERS"
    scene.framework.call(type=call, **{call.lower(): {"inverse_offer_ids": [offer.id]}})
    scene.world.advance(1)
    assert is_told_to_kill(scene) == (answer == "DECLINE")
