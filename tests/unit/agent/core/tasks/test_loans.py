"""CPU loans in the agent core: weights, time limits, kills and recovery."""

import math

import pytest

from agent.core.recovery import require_compatible
from agent.core.state.archive import task_record
from agent.core.tasks import loans
from mesos_py.builders.tasks import health_command
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import (
    FRAMEWORK,
    AgentWorld,
    agent_info,
    command,
)

LIMIT = pb.DurationInfo(nanoseconds=100 * 10**9)


@pytest.fixture
def world() -> AgentWorld:
    return AgentWorld()


def start(world: AgentWorld, task_id: str = "t", **info) -> None:
    world.run(command(task_id, **info))
    world.started(task_id)
    world.acknowledge_all(task_id)


def registered_pause(world: AgentWorld) -> pb.TaskPause:
    return world.core.register_call("v", 1).register.tasks[0].pause


def ceded(world: AgentWorld) -> dict[str, int]:
    s = world.core.state
    return {next(iter(s.containers[key].tasks)): cpus for key, cpus in loans.ceded(s).items()}


def borrow(world: AgentWorld) -> None:
    """Fill the agent's 8 CPUs, and start a short task on 2 of the 4 CPUs of the task "t"."""
    start(world, cpus=4)
    start(world, "neighbour", cpus=4, max_completion_time=pb.DurationInfo(nanoseconds=500 * 10**9))
    world.advance(1)
    world.pause("t", 600)
    assert ceded(world) == {}
    start(world, "short", cpus=2, max_completion_time=LIMIT)


def test_only_the_lender_and_the_borrower_cede_cpus(world):
    borrow(world)
    assert ceded(world) == {"t": 1600, "short": 400}


@pytest.mark.parametrize(
    "event",
    [
        lambda world: world.pause("t", 0),
        lambda world: world.pause("t", math.nan),
        lambda world: world.ended("short"),
        lambda world: world.ended("neighbour"),
        lambda world: world.kill("t", 30),
        lambda world: world.advance(600),
    ],
    ids=["order", "nan", "borrower-ends", "room", "kill", "expiry"],
)
def test_lender_gets_its_weight_back(world, event):
    borrow(world)
    event(world)
    assert ceded(world) == {}


@pytest.mark.parametrize("restarts", [False, True])
def test_borrower_gets_a_quarter_more_time(world, restarts):
    borrow(world)
    assert (world.last("short").extra_seconds, world.last("neighbour").extra_seconds) == (25, 0)
    if restarts:
        world.restart()
    world.advance(124)
    assert world.kills() == []
    world.advance(2)
    assert world.kills() == [(world.container("short"), "KILL")]


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("seconds", [60, 600], ids=["expires", "recalled"])
def test_lenders_limit_is_extended_by_the_length_of_the_loan(world, seconds, restarts):
    start(world, max_completion_time=LIMIT)
    world.advance(90)
    world.pause("t", seconds)
    world.advance(30)
    if restarts:
        world.restart()
        world.register()
    world.advance(30)
    world.pause("t", 0)
    world.advance(9)
    assert world.kills() == []
    world.advance(2)
    assert world.kills() == [(world.container("t"), "KILL")]


def test_health_checks_continue_during_a_loan(world):
    start(world, health_check=health_command("true", delay_s=10))
    world.pause("t", 600)
    world.advance(11)
    assert len(world.probes("t")) == 1


def test_registration_reports_the_current_and_the_recent_loans(world):
    start(world)
    for seconds in 20, 600:
        world.pause("t", seconds)
        world.advance(50)
    found = registered_pause(world)
    assert (found.paused, found.total_seconds, found.left_seconds) == (True, 70, 550)
    assert (found.recent_seconds_ago, found.message) == ([100, 80], "for bob")


def test_order_for_an_unknown_task_is_ignored(world):
    assert world.pause("unknown", 60) == []


def test_history_of_a_task_that_dies_while_paused_has_its_total(world):
    start(world)
    for _ in range(2):
        world.pause("t", 60)
        world.advance(70)
    world.pause("t", 60)
    world.advance(5)
    world.ended("t", 9)
    record = task_record(world.core.state.tasks[FRAMEWORK, "t"], "A1", world.clock.now())
    assert record.task.pause == pb.TaskPause(paused=False, total_seconds=125)
    world.advance(100)


def test_agent_whose_cpus_are_lent_can_restart_but_not_with_fewer_cpus(world):
    start(world, cpus=8)
    world.pause("t", 60)
    start(world, "short", cpus=8)
    saved, fewer = world.core.saved_containers(), agent_info()
    require_compatible(agent_info(), agent_info(), saved)
    del fewer.resources[:]
    fewer.resources.extend(Resources.of(cpus=7, mem=1024).to_proto())
    with pytest.raises(InvalidValue, match="running tasks hold 16 of cpus"):
        require_compatible(agent_info(), fewer, saved)
