"""What the agent reports about a launch: its waits and its image digest."""

import pytest

from agent.core.tasks.launch_waits import FIRST_REPORT_S, REPORT_INTERVAL_S
from tests.kit.agent.core import AgentWorld, command, for_executor


@pytest.fixture
def world():
    world = AgentWorld()
    world.run(command("t"))
    return world


def wait(world, reason, executor="t"):
    world.core.on_container_waiting(world.container(executor), reason, world.clock.now())


def reasons(world):
    return [each.status.message for each in world.updates("t") if each.status.wait_reason]


@pytest.mark.parametrize("event", [AgentWorld.started, AgentWorld.failed, AgentWorld.kill])
def test_short_wait_sends_no_update(world, event):
    wait(world, "pulling")
    world.acknowledge_all("t")
    world.advance(FIRST_REPORT_S / 2)
    event(world, "t")
    world.acknowledge_all("t")
    world.advance(60)
    assert reasons(world) == []


def test_wait_updates_are_rate_limited_and_sent_only_for_changes(world):
    for second in range(40):
        world.acknowledge_all("t")
        wait(world, f"step {min(second, 9)}")
        world.advance(1)
    assert reasons(world) == ["step 1", "step 6", "step 9"]
    assert set(world.states("t")) == {"STARTING"}


def test_wait_updates_do_not_queue_up_for_an_absent_scheduler(world):
    for number in range(10):
        wait(world, f"step {number}")
        world.advance(60)
    world.acknowledge_all("t")
    world.advance(REPORT_INTERVAL_S)
    assert reasons(world) == ["step 9"]


def test_task_of_a_custom_executor_gets_no_wait_update(world):
    world.run(for_executor("other"))
    wait(world, "pulling", "ex")
    world.advance(30)
    assert world.updates("other") == []


def test_image_digest_survives_an_agent_restart_before_the_task_runs(world):
    container_id = world.container("t")
    world.core.on_image_resolved(container_id, "sha256:a")
    world.acknowledge_all("t")
    world.restart()
    world.register()
    world.core.on_container_started(container_id, 100, world.clock.now())
    world.collect()
    assert world.last("t").container_status.image_digest == "sha256:a"
