"""The phase of a drain in which the master waits for services."""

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


@pytest.mark.parametrize(("deadline_s", "service"), [(None, "web"), (0, "web"), (600, "")])
def test_drain_without_time_or_services_kills_at_once_and_asks_nobody(deadline_s, service):
    scene = drained(deadline_s, service)
    assert (is_told_to_kill(scene), inverse_offers(scene)) == (True, [])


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
