"""The signals and deadlines of tasks whose kill policy has a `stop`."""

import pytest

from agent.core.state.effects import KillContainer, Signal, SignalContainer
from mesos_py import Notice, ordered_stop
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_pb2 import Event
from tests.kit.agent.core import AgentWorld, command, for_executor, status

OVERDUE = pb.TaskStatus.REASON_MAX_COMPLETION_TIME_REACHED


def running(stop, grace_s=30, max_s=None):
    world, task = AgentWorld(), command("t", grace_s=grace_s)
    if stop is not None:
        task.kill_policy.stop.CopyFrom(stop)
    if max_s is not None:
        task.max_completion_time.nanoseconds = max_s * 10**9
    world.run(task)
    world.started("t")
    world.acknowledge_all("t")
    return world


def limited():
    return running(ordered_stop("INT", after_s=100, notice=Notice(40)), max_s=130)


def signals(world):
    """Return the signals so far. "group" stands for SIGTERM to the whole process group."""
    found = []
    for each in world.effects:
        if isinstance(each, SignalContainer):
            found.append(each.name)
        elif isinstance(each, KillContainer) and each.signal is Signal.KILL:
            found.append("SIGKILL")
        elif isinstance(each, KillContainer):
            found.append("group" if each.stop_signal is None else f"stop {each.stop_signal}")
    return found


def limit_grace(world, seconds):
    registered = Event.Registered(agent_id={"value": "A1"}, max_kill_grace_seconds=seconds)
    world.master(Event(type=Event.REGISTERED, registered=registered))


def drain(world):
    world.master(Event(type=Event.DRAIN, drain={"config": {}}))


def stop_agent(world):
    world.core.on_stop(world.clock.now())
    world.collect()


CAUSES = [lambda world: world.kill("t"), AgentWorld.shut_down_framework, drain, stop_agent]


@pytest.mark.parametrize("cause", CAUSES)
@pytest.mark.parametrize(
    ("stop", "expected"),
    [(None, "group"), (ordered_stop(), "stop "), (pb.KillPolicy.Stop(signal="2"), "stop SIGINT")],
)
def test_every_cause_sends_the_signal_of_the_policy_and_allows_its_grace(cause, stop, expected):
    world = running(stop)

    cause(world)
    world.advance(29.9)
    assert signals(world) == [expected]
    world.advance(0.2)
    assert signals(world) == [expected, "SIGKILL"]


@pytest.mark.parametrize("cause", CAUSES)
def test_no_cause_allows_more_than_the_longest_grace_of_the_master(cause):
    world = running(ordered_stop(), grace_s=10**6)
    limit_grace(world, 600)

    cause(world)
    world.advance(600)

    assert signals(world) == ["stop ", "SIGKILL"]


def test_executor_that_ignores_a_kill_is_killed_after_the_longest_grace():
    world = AgentWorld()
    limit_grace(world, 600)
    world.run(for_executor("t"))
    world.started("ex")
    world.subscribe("ex")
    world.report("ex", status("t", pb.TASK_RUNNING))

    world.kill("t", grace_s=10**6)
    assert world.executor_events("ex")[-1].kill.kill_policy.grace_period.nanoseconds == 600 * 10**9
    world.advance(600)
    assert signals(world) == []
    world.advance(10)
    assert signals(world) == ["SIGKILL"]


def test_signal_of_a_kill_request_replaces_that_of_the_task_also_after_a_restart():
    world = running(ordered_stop("INT"))

    world.kill("t", kill_policy=pb.KillPolicy(stop=ordered_stop("QUIT")))
    assert signals(world) == ["stop SIGQUIT"]
    world.restart()
    world.collect()
    assert signals(world) == ["stop SIGQUIT"]


def test_time_limit_gives_notice_then_the_signal_then_sigkill_and_says_so():
    world, seen = limited(), []

    for seconds in (59, 2, 38, 2, 28, 1):
        world.advance(seconds)
        seen.append(len(signals(world)))
    world.ended("t", 9)

    assert signals(world) == ["SIGUSR1", "stop SIGINT", "SIGKILL"]
    assert seen == [0, 1, 1, 2, 2, 3]
    assert world.last("t").reason == OVERDUE
    assert world.last("t").message.endswith("its grace period ran out after 30 s")


@pytest.mark.parametrize("spelling", ["usr1", "10", " SIGUSR1"])
def test_notice_is_sent_in_every_spelling_that_the_master_accepts(spelling):
    world = running(pb.KillPolicy.Stop(notice_signal=spelling, notice_after={"nanoseconds": 1}))

    world.advance(1)

    assert signals(world) == ["SIGUSR1"]


def test_task_that_exits_cleanly_on_the_signal_of_its_time_limit_is_still_overdue():
    world = limited()

    world.advance(101)
    world.ended("t", 0)

    assert (world.last("t").state, world.last("t").reason) == (pb.TASK_FAILED, OVERDUE)


def test_loan_postpones_the_notice_and_the_time_limit():
    world = limited()
    world.advance(50)
    for seconds, wait_s in (3000, 500), (0, 9):
        world.pause("t", seconds)
        world.advance(wait_s)
    assert signals(world) == []

    world.advance(42)

    assert signals(world) == ["SIGUSR1", "stop SIGINT"]


@pytest.mark.parametrize(
    ("up_s", "down_s", "expected"),
    [(50, 20, ["SIGUSR1"]), (70, 1, []), (50, 60, ["stop SIGINT"])],
)
def test_restarted_agent_acts_once_on_the_last_limit_that_has_passed(up_s, down_s, expected):
    world = limited()
    world.advance(up_s)

    world.clock.advance(down_s)
    world.restart()
    world.advance(1)

    assert signals(world) == expected


@pytest.mark.parametrize("down_s", [100, 120, 500])
def test_task_gets_the_grace_within_its_limit_even_if_its_agent_was_down_then(down_s):
    world = running(ordered_stop("INT", after_s=100), grace_s=3000, max_s=130)

    world.clock.advance(down_s)
    world.restart()
    world.advance(0)
    world.advance(29)
    assert signals(world) == ["stop SIGINT"]
    world.advance(2)
    assert signals(world) == ["stop SIGINT", "SIGKILL"]


def test_kill_with_a_long_grace_cannot_carry_a_task_past_its_time_limit():
    world = limited()
    world.advance(10)

    world.kill("t", grace_s=3000)
    world.advance(120)
    world.ended("t", 9)

    assert signals(world) == ["stop SIGINT", "SIGKILL"]
    assert world.last("t").state == pb.TASK_KILLED


def preempt(world, **fields):
    [(framework_id, task_id)] = world.core.state.tasks
    kill = Event.KillTask(reason=pb.TaskStatus.REASON_CONTAINER_PREEMPTED, **fields)
    kill.framework_id.value, kill.task_id.value = framework_id, task_id
    world.master(Event(type=Event.KILL_TASK, kill_task=kill))


@pytest.mark.parametrize(
    ("cause", "expected"),
    [
        (preempt, "SIGUSR2"),
        (drain, "SIGUSR2"),
        (stop_agent, "SIGUSR2"),
        (lambda world: world.kill("t"), "SIGINT"),
        (lambda world: world.advance(101), "SIGINT"),
        (AgentWorld.shut_down_framework, "SIGINT"),
        # A cancellation during the notice of a preemption.
        (lambda world: preempt(world, kill_policy={"stop": ordered_stop("INT")}), "SIGINT"),
    ],
)
def test_preemption_signal_is_sent_only_if_the_first_cause_is_an_interruption(cause, expected):
    world = running(ordered_stop("INT", after_s=100, preemption_signal="USR2"), max_s=130)

    cause(world)
    preempt(world)

    assert signals(world) == [f"stop {expected}"]


def extend(world, limit_s):
    [(framework_id, task_id)] = world.core.state.tasks
    ids = {"framework_id": {"value": framework_id}, "task_id": {"value": task_id}}
    world.master(Event(type=Event.EXTEND_TASK, extend_task=ids | {"limit_seconds": limit_s}))


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("ran_s", [10, 70])
def test_extension_postpones_the_notice_the_stop_and_the_kill_once(ran_s, restarts):
    world, seen = limited(), []
    world.advance(ran_s)

    extend(world, 300)
    extend(world, 300)
    assert world.last("t").extended_limit_seconds == 300
    if restarts:
        world.restart()
    world.effects.clear()
    for seconds in (259 - ran_s, 2, 38, 2, 28, 2):
        world.advance(seconds)
        seen.append(len(signals(world)))

    assert signals(world) == ["SIGUSR1", "stop SIGINT", "SIGKILL"]
    assert seen == [0, 1, 1, 2, 2, 3]


def test_extension_of_a_task_that_is_being_stopped_is_not_confirmed():
    world = limited()
    world.advance(101)
    world.acknowledge_all("t")

    extend(world, 300)

    assert not world.last("t").extended_limit_seconds
