"""Pausing of command tasks in the agent core: leases, stopped clocks, kills and recovery."""

import math

import pytest

from agent.core.recovery import require_compatible
from agent.core.state.archive import task_record
from agent.core.state.effects import KillContainer, PauseContainer, ResumeContainer, Signal
from agent.core.state.journal import Kind
from agent.core.tasks.pauses import MASTER_WAIT_S, MAX_LEASE_S, REVIEW_S
from mesos_py.builders.tasks import health_command
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.v1 import checkpoint_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import (
    FRAMEWORK,
    AgentWorld,
    Call,
    Event,
    agent_info,
    command,
    for_executor,
)

LIMIT = pb.DurationInfo(nanoseconds=100 * 10**9)


@pytest.fixture
def world() -> AgentWorld:
    return AgentWorld()


def start(world: AgentWorld, task_id: str = "t", **info) -> None:
    world.run(command(task_id, **info))
    world.started(task_id)
    world.acknowledge_all(task_id)


def pause(world: AgentWorld, seconds: float, task_id: str = "t", sequence: int = 1) -> None:
    world.pause(task_id, seconds, sequence)
    world.pause_applied(task_id)


def is_frozen(world: AgentWorld, task_id: str = "t") -> bool:
    return isinstance(world.pause_effects(task_id)[-1], PauseContainer)


def reports(world: AgentWorld) -> list[Call.UpdatePause]:
    return [call.update_pause for call in world.calls(Call.UPDATE_PAUSE)]


def registered_pause(world: AgentWorld) -> pb.TaskPause:
    return world.core.register_call("v", 1).register.tasks[0].pause


def checked(**times) -> pb.HealthCheck:
    check = health_command("true")
    defaults = {"delay": 0, "interval": 10, "timeout": 5, "grace_period": 0}
    for name, seconds in (defaults | times).items():
        setattr(check, f"{name}_seconds", seconds)
    check.consecutive_failures = 1
    return check


# --- Orders and leases ---------------------------------------------------------------------------


def test_pause_is_checkpointed_with_its_effect_and_reported_once_applied(world):
    start(world)
    (effect,) = world.pause("t", 60, sequence=7)
    (data,) = (data for (kind, _), data in world.records.items() if kind is Kind.TASK)
    assert checkpoint_pb2.Task.FromString(data).pause.until_monotonic == effect.until_s
    assert effect.until_s == world.clock.monotonic_s + 60
    world.pause_applied("t")
    (report,) = reports(world)
    assert (report.sequence, report.failed) == (7, False)
    assert (report.pause.paused, report.pause.left_seconds) == (True, 60)
    assert report.pause.message == "for bob"
    assert world.states("t") == ["STARTING", "RUNNING"]


def test_task_resumes_by_itself_when_its_lease_ends(world):
    start(world)
    pause(world, 60, sequence=7)
    world.advance(59.9)
    assert is_frozen(world)
    world.advance(0.2)
    assert not is_frozen(world)
    world.pause_applied("t")
    assert reports(world)[-1].pause == pb.TaskPause(paused=False, total_seconds=60)
    assert reports(world)[-1].sequence == 7


def test_repeated_order_prolongs_the_pause_and_zero_seconds_ends_it(world):
    start(world)
    pause(world, 60)
    world.advance(50)
    pause(world, 60, sequence=2)
    assert reports(world)[-1].pause.current_seconds == 50
    world.advance(50)
    assert is_frozen(world)
    pause(world, 0, sequence=3)
    assert not is_frozen(world)
    assert (reports(world)[-1].sequence, reports(world)[-1].pause.total_seconds) == (3, 100)
    assert world.core.next_deadline_s() is None


def test_result_of_a_superseded_effect_is_ignored(world):
    start(world)
    (first,) = world.pause("t", 60)
    world.pause("t", 0, sequence=2)
    world.core.on_pause_applied(first.container_id, first.number, "too slow", world.clock.now())
    assert world.collect() == []


def test_failed_freeze_is_rolled_back_and_reported(world):
    start(world, max_completion_time=LIMIT)
    world.pause("t", 60)
    world.pause_applied("t", "process 7 did not stop")
    (report,) = reports(world)
    assert report.failed
    assert not report.pause.paused
    assert not is_frozen(world)
    assert report.pause.message == "process 7 did not stop"
    world.advance(100)
    assert world.kills() == [("c1", "KILL")]


def test_lease_ends_while_the_checkpoint_is_unwritable(world):
    start(world)
    pause(world, 60)
    world.core.on_checkpoint(writable=False, now=world.clock.now())
    world.advance(60)
    assert not is_frozen(world)


@pytest.mark.parametrize("seconds", [-1, math.nan, math.inf, MAX_LEASE_S + 1])
def test_invalid_lease_is_refused_with_its_field(world, seconds):
    start(world)
    world.pause("t", seconds)
    assert reports(world)[0].failed
    assert reports(world)[0].pause.message.startswith("seconds: ")
    assert not world.of(PauseContainer)


@pytest.mark.parametrize(
    ("task_id", "reason"),
    [
        ("unknown", "not running"),
        ("ended", "not running"),
        ("starting", "not started"),
        ("killed", "being killed"),
        ("custom", "only command tasks"),
        ("pinned", "whole_cores"),
    ],
)
def test_task_that_cannot_be_paused_is_refused_with_the_reason(world, task_id, reason):
    cores = pb.Labels(labels=[pb.Label(key="mesos_py.whole_cores", value="true")])
    world.run(command("starting"), for_executor("custom"))
    start(world, "pinned", labels=cores)
    start(world, "ended")
    world.ended("ended")
    start(world, "killed")
    world.kill("killed")
    world.pause(task_id, 60)
    (report,) = reports(world)
    assert report.failed
    assert reason in report.pause.message
    assert not world.of(PauseContainer)


def test_resume_of_a_task_that_is_not_paused_is_answered_without_an_effect(world):
    start(world)
    (effect,) = world.pause("t", 0)
    assert not effect.call.update_pause.failed
    assert not effect.call.update_pause.pause.paused
    assert not world.core.register_call("v", 1).register.tasks[0].HasField("pause")


def test_history_of_a_task_that_dies_while_paused_has_its_total(world):
    start(world)
    for _ in range(2):
        pause(world, 60)
        world.advance(70)
    pause(world, 60)
    world.advance(5)
    world.ended("t", 9)
    record = task_record(world.core.state.tasks[FRAMEWORK, "t"], "A1", world.clock.now())
    assert record.task.pause == pb.TaskPause(paused=False, total_seconds=125)
    world.advance(100)  # no timer of the container is left


# --- Clocks --------------------------------------------------------------------------------------


def test_time_limit_stops_while_the_task_is_paused(world):
    start(world, max_completion_time=LIMIT)
    world.advance(90)
    pause(world, 500)
    world.advance(509)
    assert world.kills() == []
    world.advance(1)
    assert world.kills() == [("c1", "KILL")]


def test_probe_in_flight_is_discarded_and_repeated_once_the_task_is_thawed(world):
    start(world, health_check=checked())
    world.advance(1)
    pause(world, 60)
    assert world.stopped_probes() == [("c1", "health")]
    world.probed("t", False)
    world.advance(90)
    assert len(world.probes("t")) == 1
    assert world.kills() == []
    world.pause_applied("t")
    world.advance(0)
    assert len(world.probes("t")) == 2


def test_delay_and_grace_period_of_a_health_check_stop_while_paused(world):
    start(world, health_check=checked(delay=20, grace_period=25))
    world.advance(15)
    pause(world, 60)
    world.advance(60)
    world.pause_applied("t")
    world.advance(4)
    assert not world.probes("t")
    world.advance(1)
    world.probed("t", False)
    assert world.kills() == []
    world.advance(10)
    world.probed("t", False)
    assert world.kills() == [("c1", "TERM")]


# --- Kills ---------------------------------------------------------------------------------------

ENDINGS = {
    "kill": lambda world: world.kill("t"),
    "drain": lambda world: world.master(Event(type=Event.DRAIN, drain=Event.Drain(config={}))),
    "framework": lambda world: world.shut_down_framework(),
    "master": lambda world: world.master(Event(type=Event.SHUTDOWN)),
    "stop": lambda world: world.core.on_stop(world.clock.now()),
    "stop at once": lambda world: world.core.on_stop_at_once(world.clock.now()),
    "operator": lambda world: world.core.on_kill_requested("c1", Signal.TERM, world.clock.now()),
    "limit": lambda world: world.core.on_container_limited(
        "c1", 0, "disk", pb.TaskResourceLimitation(), world.clock.now()
    ),
}


@pytest.mark.parametrize("ending", ENDINGS)
def test_every_kill_resumes_the_task_before_the_signal(world, ending):
    start(world)
    pause(world, 60)
    ENDINGS[ending](world)
    world.collect()
    kinds = [type(e) for e in world.effects if isinstance(e, ResumeContainer | KillContainer)]
    assert kinds == [ResumeContainer, KillContainer]


def test_grace_period_of_a_paused_task_starts_when_it_is_thawed(world):
    start(world, grace_s=10, health_check=checked(delay=1))
    pause(world, 60)
    world.kill("t")
    world.advance(4)
    world.pause_applied("t")
    world.advance(9.9)
    assert world.kills() == [("c1", "TERM")]
    assert not world.probes("t")
    world.advance(0.2)
    assert world.kills()[-1] == ("c1", "KILL")


# --- The master ----------------------------------------------------------------------------------


def test_task_without_a_master_resumes_once_its_cpus_are_free(world):
    for task_id in ("t", "u"):
        start(world, task_id, cpus=4)
        pause(world, 600, task_id)
        start(world, f"short-{task_id}", cpus=4)
    world.core.on_disconnected()
    world.advance(100)
    assert is_frozen(world, "t")
    assert is_frozen(world, "u")
    world.ended("short-t")
    world.advance(REVIEW_S)
    assert [is_frozen(world, "t"), is_frozen(world, "u")].count(True) == 1
    world.ended("short-u")
    world.advance(REVIEW_S)
    assert not is_frozen(world, "t")
    assert not is_frozen(world, "u")


def test_pause_survives_a_quick_failover_and_is_reported_to_the_new_master(world):
    start(world)
    pause(world, 600, sequence=9)
    world.core.on_disconnected()
    world.advance(MASTER_WAIT_S - 1)
    found = registered_pause(world)
    assert (found.paused, found.total_seconds) == (True, MASTER_WAIT_S - 1)
    world.register()
    world.advance(500)
    assert is_frozen(world)
    assert len(reports(world)) == 1
    world.advance(100)
    world.pause_applied("t")
    assert reports(world)[-1].sequence == 0


def test_resume_between_register_and_its_reply_is_reported_afterwards(world):
    start(world)
    pause(world, 5)
    world.core.on_disconnected()
    assert registered_pause(world).paused
    world.advance(5)
    world.pause_applied("t")
    assert len(reports(world)) == 1
    world.register()
    assert not reports(world)[1].pause.paused


def test_master_that_cannot_pause_gets_all_tasks_resumed_and_no_report(world):
    start(world)
    pause(world, 600)
    world.core.on_disconnected()
    world.register(accepts_pauses=False)
    world.pause_applied("t")
    assert not is_frozen(world)
    assert len(reports(world)) == 1


# --- Restarts ------------------------------------------------------------------------------------


def test_restart_continues_the_pause_with_its_clocks_stopped(world):
    start(world, max_completion_time=LIMIT, health_check=checked(delay=200, timeout=0))
    world.advance(90)
    pause(world, 600)
    until_s = world.pause_effects("t")[-1].until_s
    world.clock.advance(200)
    world.restart()
    assert [each.until_s for each in world.pause_effects("t")] == [until_s]
    assert registered_pause(world).current_seconds == 200
    world.register()
    world.advance(409)
    assert world.kills() == []
    assert not world.probes("t")
    assert not is_frozen(world)
    world.advance(1)
    assert world.kills() == [("c1", "KILL")]


def test_restart_after_the_lease_thaws_the_task_and_counts_only_the_lease(world):
    start(world, max_completion_time=LIMIT)
    pause(world, 60)
    world.clock.advance(100)
    world.restart()
    assert not is_frozen(world)
    assert registered_pause(world) == pb.TaskPause(paused=False, total_seconds=60)
    world.advance(59)
    assert world.kills() == []
    world.advance(1)
    assert world.kills() == [("c1", "KILL")]


def test_restart_repeats_a_thaw_that_may_not_have_happened(world):
    start(world, health_check=checked(delay=1))
    pause(world, 60)
    world.pause("t", 0)
    world.restart()
    assert not is_frozen(world)
    world.pause_applied("t")
    world.advance(1)
    assert world.probes("t")


def test_paused_task_with_a_damaged_container_record_is_thawed_and_killed(world):
    start(world)
    pause(world, 60)
    world.restart(damaged=[(Kind.CONTAINER, ("c1",))])
    assert not is_frozen(world)
    assert world.kills() == [("c1", "KILL")]


def test_agent_whose_cpus_are_lent_can_restart_but_not_with_fewer_cpus(world):
    start(world, cpus=8)
    pause(world, 60)
    start(world, "short", cpus=8)
    saved, fewer = world.core.saved_containers(), agent_info()
    require_compatible(agent_info(), agent_info(), saved)
    del fewer.resources[:]
    fewer.resources.extend(Resources.of(cpus=7, mem=1024).to_proto())
    with pytest.raises(InvalidValue, match="running tasks hold 16 of cpus"):
        require_compatible(agent_info(), fewer, saved)
