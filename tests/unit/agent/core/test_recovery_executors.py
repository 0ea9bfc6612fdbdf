"""Custom executors across an agent restart, and timeouts while the checkpoint is unwritable."""

import pytest

from agent.core.state.journal import Kind
from agent.core.state.status_streams import MAX_REMEMBERED
from mesos_py.resources import Resources
from mesos_py.v1 import executor_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import FRAMEWORK, AgentWorld, command, for_executor, status


@pytest.fixture
def world() -> AgentWorld:
    return AgentWorld()


def updates(world: AgentWorld) -> list[tuple[str, ...]]:
    """Return the keys of the update records."""
    return [key for kind, key in world.records if kind is Kind.UPDATE]


@pytest.fixture
def custom(world: AgentWorld) -> AgentWorld:
    """Restart an agent whose executor has one running task and one undelivered task."""
    world.run(for_executor("a"))
    world.started("ex")
    world.subscribe("ex")
    world.report("ex", status("a", pb.TASK_RUNNING, b"1" * 16))
    world.acknowledge_all("a")
    world.core.on_executor_disconnected((FRAMEWORK, "ex"), world.clock.now())
    world.run(for_executor("b"))
    world.restart()
    world.register()
    return world


def test_resubscribed_executor_gets_only_its_undelivered_tasks(custom):
    assert custom.subscribe("ex") is None
    launched = [
        each.launch.task.task_id.value
        for each in custom.executor_events("ex")
        if each.launch.task.name
    ]
    assert launched == ["b"]
    assert custom.limits() == [str(Resources.of(cpus=2.5))]


def test_update_repeated_after_a_restart_is_dropped_as_a_duplicate(custom):
    update = status("a", pb.TASK_RUNNING, b"1" * 16)
    subscribe = executor_pb2.Call.Update(status=update)
    custom.subscribe("ex", unacknowledged_updates=[subscribe])
    assert custom.states("a") == []
    assert "update came twice" in custom.drops()


def test_executor_that_does_not_resubscribe_after_a_restart_is_killed(custom):
    custom.advance(10.1)
    assert [number for _, number in custom.kills()] == ["KILL"]
    custom.ended("ex", status=9)
    reason = pb.TaskStatus.REASON_EXECUTOR_REREGISTRATION_TIMEOUT
    assert custom.last("a").reason == custom.last("b").reason == reason


def test_reregistration_timeout_starts_when_executors_can_connect(custom):
    custom.advance(9)
    custom.core.on_accepting_executors(custom.clock.now())
    custom.advance(9)
    assert custom.kills() == []
    custom.advance(2)
    assert [number for _, number in custom.kills()] == ["KILL"]


def test_executor_timeouts_pause_while_the_checkpoint_is_unwritable(custom):
    custom.core.on_checkpoint(writable=False, now=custom.clock.now())
    custom.advance(100)
    assert custom.kills() == []
    custom.core.on_checkpoint(writable=True, now=custom.clock.now())
    custom.advance(50)
    assert custom.kills() == []
    custom.advance(20)
    assert [number for _, number in custom.kills()] == ["KILL"]


def test_kill_grace_period_expires_while_the_checkpoint_is_unwritable(world):
    world.run(command("t", grace_s=3))
    world.started("t")
    world.kill("t")
    world.core.on_checkpoint(writable=False, now=world.clock.now())
    world.advance(3.1)
    assert [number for _, number in world.kills()] == ["TERM", "KILL"]


def test_pending_kill_is_sent_to_an_executor_that_resubscribes(world):
    world.run(for_executor("a"))
    world.started("ex")
    world.subscribe("ex")
    world.report("ex", status("a", pb.TASK_RUNNING))
    world.kill("a")
    world.restart()
    world.subscribe("ex")
    assert world.executor_event_types("ex") == ["SUBSCRIBED", "KILL"]


def test_executor_environment_has_the_recovery_timeout_and_backoff():
    world = AgentWorld(recovery_timeout_s=900.0)
    world.framework.checkpoint = True
    world.run(for_executor("a"))
    environment = world.specs()[0].environment
    assert environment["MESOS_CHECKPOINT"] == "1"
    assert environment["MESOS_RECOVERY_TIMEOUT"] == "15mins"
    assert environment["MESOS_SUBSCRIPTION_BACKOFF_MAX"] == "2secs"


def test_executor_gets_no_recovery_variables_if_agent_recovery_is_off():
    world = AgentWorld()
    world.framework.checkpoint = True
    world.run(for_executor("a"))
    environment = world.specs()[0].environment
    assert environment["MESOS_CHECKPOINT"] == "0"
    assert not {"MESOS_RECOVERY_TIMEOUT", "MESOS_SUBSCRIPTION_BACKOFF_MAX"} & environment.keys()


@pytest.mark.long
@pytest.mark.extended
def test_checkpointed_acknowledged_updates_per_task_are_bounded(world):
    world.run(for_executor("a"))
    world.started("ex")
    world.subscribe("ex")
    for number in range(MAX_REMEMBERED + 5):
        world.report("ex", status("a", pb.TASK_RUNNING, number.to_bytes(16, "big")))
        world.acknowledge("a")
    assert len(updates(world)) == MAX_REMEMBERED
    world.restart()
    world.register()
    world.subscribe("ex")
    last = (MAX_REMEMBERED + 4).to_bytes(16, "big")
    world.report("ex", status("a", pb.TASK_RUNNING, last))
    assert "update came twice" in world.drops()
    world.report("ex", status("a", pb.TASK_FINISHED, b"z" * 16))
    world.acknowledge("a")
    assert not updates(world)
