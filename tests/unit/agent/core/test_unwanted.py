"""Task and executor containers killed by an operator: SIGTERM, then SIGKILL."""

import pytest

from agent.core.state.effects import Signal
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import AgentWorld, command, for_executor, status


@pytest.fixture
def world() -> AgentWorld:
    return AgentWorld(executor_shutdown_grace_s=5.0)


def unwanted(world: AgentWorld, executor_id: str, signal: Signal) -> None:
    world.core.on_kill_requested(world.container(executor_id), signal, world.clock.now())
    world.collect()


def test_operator_sigterm_escalates_to_sigkill_after_the_grace_period(world):
    world.run(command("t1"), command("t2", grace_s=7))
    for name in ("t1", "t2"):
        world.started(name)
        unwanted(world, name, Signal.TERM)
    assert [signal for _, signal in world.kills()] == ["TERM", "TERM"]
    world.advance(5)
    assert world.kills()[2:] == [(world.container("t1"), "KILL")]
    world.advance(2)
    assert world.kills()[3:] == [(world.container("t2"), "KILL")]


def test_task_state_after_an_operator_signal_follows_its_exit_status(world):
    for name, ends, state in (("t1", 0, "FINISHED"), ("t2", 15, "FAILED")):
        world.run(command(name))
        world.started(name)
        unwanted(world, name, Signal.TERM)
        world.acknowledge_all(name)
        world.ended(name, status=ends)
        world.acknowledge_all(name)
        assert world.states(name)[-1] == state
    world.advance(60)
    assert [signal for _, signal in world.kills()] == ["TERM", "TERM"]


def test_operator_sigkill_is_sent_at_once_even_after_sigterm(world):
    world.run(command("t"))
    world.started("t")
    unwanted(world, "t", Signal.TERM)
    unwanted(world, "t", Signal.TERM)
    unwanted(world, "t", Signal.KILL)
    assert [signal for _, signal in world.kills()] == ["TERM", "KILL"]


def test_operator_sigterm_gives_an_executor_the_shutdown_grace_period(world):
    world.run(for_executor("t"))
    world.started("ex")
    # The executor has not subscribed, but the registration timeout no longer applies.
    unwanted(world, "ex", Signal.TERM)
    assert [signal for _, signal in world.kills()] == ["TERM"]
    world.advance(5)
    assert [signal for _, signal in world.kills()] == ["TERM", "KILL"]
    world.advance(600)
    world.ended("ex", status=9)
    assert world.last("t").reason == pb.TaskStatus.REASON_EXECUTOR_TERMINATED


def test_operator_sigterm_goes_directly_to_an_executor_with_tasks(world):
    world.run(for_executor("t"))
    world.started("ex")
    world.subscribe("ex")
    world.report("ex", status("t", pb.TASK_RUNNING, b"1" * 16))
    unwanted(world, "ex", Signal.TERM)
    assert [signal for _, signal in world.kills()] == ["TERM"]


def test_operator_kill_of_an_unknown_container_is_dropped(world):
    world.core.on_kill_requested("c9", Signal.KILL, world.clock.now())
    world.collect()
    assert world.kills() == []
    assert world.drops() == ["unknown container is unwanted"]
