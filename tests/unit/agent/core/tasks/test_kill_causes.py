"""The preemption reason in the terminal status of tasks that a revocation killed."""

from typing import Any

import pytest

from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import (
    CAPABILITY,
    AgentWorld,
    command,
    for_executor,
    framework_info,
    status,
)

PREEMPTED = pb.TaskStatus.REASON_CONTAINER_PREEMPTED
CAUSE: dict[str, Any] = {"reason": PREEMPTED, "message": "Preempted: for B"}


@pytest.fixture
def world():
    return AgentWorld()


@pytest.fixture
def running(world):
    """Start a command task and acknowledge its updates so far."""
    world.run(command("t"))
    world.started("t")
    world.acknowledge_all("t")
    return world


@pytest.fixture
def custom(world):
    """Start a custom executor with one running task."""
    world.run(for_executor("t"))
    world.started("ex")
    world.subscribe("ex")
    world.report("ex", status("t", pb.TASK_RUNNING, b"1" * 16))
    world.acknowledge_all("t")
    return world


def test_preempted_command_reports_the_reason_and_its_exit_signal(running):
    running.kill("t", **CAUSE)
    running.ended("t", status=15)
    last = running.last("t")
    assert (last.state, last.reason) == (pb.TASK_KILLED, PREEMPTED)
    assert last.message == "Preempted: for B (Command terminated with signal SIGTERM)"


def test_preempted_custom_executor_task_reports_the_reason(custom):
    custom.kill("t", **CAUSE)
    custom.report("ex", status("t", pb.TASK_KILLED, b"2" * 16, message="bye"))
    last = custom.last("t")
    assert (last.state, last.reason) == (pb.TASK_KILLED, PREEMPTED)
    assert last.message == "Preempted: for B (bye)"


def test_task_killing_update_carries_the_preemption_reason():
    world = AgentWorld()
    world.framework = framework_info(CAPABILITY.TASK_KILLING_STATE)
    world.run(command("t"))
    world.started("t")
    world.acknowledge_all("t")
    world.kill("t", **CAUSE)
    assert (world.last("t").state, world.last("t").reason) == (pb.TASK_KILLING, PREEMPTED)


def test_preempted_undelivered_task_reports_the_reason(world):
    world.run(for_executor("t"))
    world.kill("t", **CAUSE)
    assert (world.last("t").state, world.last("t").reason) == (pb.TASK_KILLED, PREEMPTED)


@pytest.mark.parametrize("state", [pb.TASK_FINISHED, pb.TASK_FAILED])
def test_task_that_ends_on_its_own_during_preemption_has_no_preemption_reason(custom, state):
    custom.kill("t", **CAUSE)
    custom.report("ex", status("t", state, b"2" * 16))
    assert custom.last("t").state == state
    assert custom.last("t").reason != PREEMPTED


def test_command_that_exited_before_the_preemption_stays_finished(running):
    running.ended("t")
    running.kill("t", **CAUSE)
    assert running.last("t").state == pb.TASK_FINISHED
    assert "kill of a task that has ended" in running.drops()


def test_preemption_does_not_override_an_earlier_framework_kill(running):
    running.kill("t")
    running.kill("t", **CAUSE)
    running.ended("t", status=15)
    assert running.last("t").state == pb.TASK_KILLED
    assert running.last("t").reason != PREEMPTED


def test_later_framework_kill_keeps_the_preemption_reason(running):
    running.kill("t", **CAUSE)
    running.kill("t", grace_s=0)
    running.ended("t", status=9)
    assert running.last("t").reason == PREEMPTED


@pytest.mark.parametrize("again", [True, False])
def test_commands_preemption_reason_survives_an_agent_restart(running, again):
    running.kill("t", **CAUSE)
    running.restart()
    running.register()
    if again:
        running.kill("t", **CAUSE)
    running.ended("t", status=15)
    assert (running.last("t").state, running.last("t").reason) == (pb.TASK_KILLED, PREEMPTED)


def test_preemption_is_resent_to_the_executor_after_an_agent_restart(custom):
    custom.kill("t", **CAUSE)
    custom.core.on_executor_disconnected(("F1", "ex"), custom.clock.now())
    custom.restart()
    custom.register()
    custom.subscribe("ex")
    assert any(each.HasField("kill") for each in custom.executor_events("ex"))
    custom.report("ex", status("t", pb.TASK_KILLED, b"2" * 16))
    assert custom.last("t").reason == PREEMPTED
    assert custom.last("t").message == "Preempted: for B"


def test_draining_reason_overrides_the_preemption_reason(running):
    running.kill("t", **CAUSE)
    running.core.state.drain = pb.DrainConfig()
    running.ended("t", status=15)
    assert running.last("t").reason == pb.TaskStatus.REASON_AGENT_DRAINING
