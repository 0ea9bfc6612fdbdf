"""Unacknowledged operation statuses that keep an agent from being drained."""

import pytest

from tests.kit.master.draining import Scene
from tests.kit.master.reserving import acknowledge, amount, by, finished, ordered, reserve


@pytest.fixture
def scene():
    made = Scene()
    yield made
    made.world.check()


@pytest.fixture
def reserved(scene):
    """Leave the agent with nothing but a finished operation that has an id."""
    scene.end()
    ads = scene.world.framework(role="ads", principal="alice", failover_timeout=1e6)
    ads.accept(ads.offers(), [reserve(amount(by("ads", "alice"), cpus=1), "op")])
    (order,) = ordered(scene.agent)
    scene.drain()
    done = finished(scene.agent, order)
    scene.run_timers()
    assert not scene.drained()
    return ads, done


def test_agent_is_drained_once_the_last_operation_status_is_acknowledged(scene, reserved):
    ads, done = reserved
    acknowledge(ads, scene.agent, done)
    assert not scene.drained()
    scene.run_timers()
    assert scene.drained()


def test_teardown_of_an_operations_framework_completes_the_agent_drain(scene, reserved):
    scene.world.core.teardown(reserved[0].id, scene.world.clock.now())
    scene.run_timers()
    assert scene.drained()


def test_agent_with_an_unacknowledged_operation_can_be_marked_gone(scene, reserved):
    scene.operator.mark_gone(scene.agent)
    scene.run_timers()
    assert scene.agent.id not in scene.world.cluster.agents
    assert scene.record().HasField("gone_time")


def test_unacknowledged_operation_still_blocks_the_drain_after_reregistration(scene, reserved):
    ads, done = reserved
    scene.agent.disconnect()
    there = amount(by("ads", "alice"), cpus=1).to_proto()
    scene.reregister(frameworks=[ads.info], operations=[done], reserved=there)
    scene.run_timers()
    assert not scene.drained()
    acknowledge(ads, scene.agent, done)
    scene.run_timers()
    assert scene.drained()
