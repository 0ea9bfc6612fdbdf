"""DRAIN: running tasks are killed, new ones are dropped, and draining resumes after a restart."""

import pytest

from agent.core.state.effects import MasterShutdown
from mesos_py.v1 import agent_pb2, executor_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import (
    CAPABILITY,
    FRAMEWORK,
    AgentWorld,
    command,
    executor_info,
    for_executor,
    framework_info,
    status,
)

Event = agent_pb2.Event
DRAINING = pb.TaskStatus.REASON_AGENT_DRAINING


@pytest.fixture
def world() -> AgentWorld:
    return AgentWorld()


def drain(world, grace_s=None, *, mark_gone=False):
    config = pb.DrainConfig(mark_gone=mark_gone)
    if grace_s is not None:
        config.max_grace_period.nanoseconds = int(grace_s * 1e9)
    return world.master(Event(type=Event.DRAIN, drain=Event.Drain(config=config)))


def end_drain(world):
    return world.master(Event(type=Event.DRAIN, drain=Event.Drain()))


def running(world, *tasks):
    world.run(*tasks)
    for task in tasks:
        world.started(task.task_id.value)
        world.acknowledge_all(task.task_id.value)


def on_executor(world, *task_ids, **info):
    """Start a custom executor that runs the given tasks."""
    world.run(*(for_executor(each, executor_info(**info)) for each in task_ids))
    world.started("ex")
    world.subscribe("ex")
    for number, task_id in enumerate(task_ids):
        world.report("ex", status(task_id, pb.TASK_RUNNING, bytes([number]) * 16))


def killed(world, task_id, uuid=b"k" * 16):
    world.report("ex", status(task_id, pb.TASK_KILLED, uuid))


# ---- What runs is ended ----------------------------------------------------------------------


@pytest.mark.parametrize(
    ("own_s", "max_s", "grace_s"),
    [(None, None, 3), (60, None, 60), (None, 30, 30), (60, 30, 30), (10, 30, 10), (10, 0, 0)],
)
def test_drain_max_grace_period_replaces_unset_and_longer_task_graces(world, own_s, max_s, grace_s):
    running(world, command("t", grace_s=own_s))
    drain(world, max_s)
    container = world.container("t")
    if grace_s:
        assert world.kills() == [(container, "TERM")]
        world.advance(grace_s - 0.001)
        assert world.kills() == [(container, "TERM")]
        world.advance(0.001)
    assert world.kills()[-1] == (container, "KILL")


def test_drain_kills_every_task_with_reason_agent_draining(world):
    world.framework = framework_info(CAPABILITY.TASK_KILLING_STATE)
    running(world, command("a"), command("b"))
    drain(world)
    for name in ("a", "b"):
        assert (world.last(name).state, world.last(name).reason) == (pb.TASK_KILLING, DRAINING)
        world.ended(name, 15)
        world.acknowledge_all(name)
        assert (world.last(name).state, world.last(name).reason) == (pb.TASK_KILLED, DRAINING)
        assert world.last(name).source == pb.TaskStatus.SOURCE_EXECUTOR


@pytest.mark.parametrize("aware", [False, True])
def test_mark_gone_drain_reports_gone_by_operator_if_partition_aware(world, aware):
    capabilities = [CAPABILITY.PARTITION_AWARE] if aware else []
    world.framework = framework_info(CAPABILITY.TASK_KILLING_STATE, *capabilities)
    running(world, command("t"))
    drain(world, mark_gone=True)
    # The task is still running, so no terminal state may be reported.
    assert world.last("t").state == pb.TASK_KILLING
    world.ended("t", 15)
    world.acknowledge_all("t")
    assert world.last("t").state == (pb.TASK_GONE_BY_OPERATOR if aware else pb.TASK_KILLED)
    assert world.last("t").reason == DRAINING


def test_task_finishing_during_a_drain_has_no_draining_reason(world):
    running(world, command("t"))
    world.run(for_executor("u"))
    world.started("ex")
    world.subscribe("ex")
    drain(world)
    world.report("ex", status("u", pb.TASK_FINISHED))
    assert world.last("u").state == pb.TASK_FINISHED
    assert not world.last("u").HasField("reason")


def test_drain_kills_a_task_that_is_still_starting(world):
    world.run(command("t"))
    drain(world)
    world.failed("t", "stopped")
    world.acknowledge_all("t")
    assert (world.last("t").state, world.last("t").reason) == (pb.TASK_KILLED, DRAINING)


def test_drain_shortens_the_grace_period_of_an_earlier_kill(world):
    running(world, command("t"))
    world.kill("t", grace_s=100)
    drain(world, 5)
    world.advance(5)
    assert world.kills()[-1] == (world.container("t"), "KILL")


def test_repeated_drain_does_not_restart_the_grace_period(world):
    running(world, command("t"))
    drain(world, 10)
    world.advance(6)
    drain(world, 10)
    world.advance(4)
    assert [signal for _, signal in world.kills()] == ["TERM", "KILL"]


# ---- Custom executors ------------------------------------------------------------------------


def test_drain_sends_the_executor_a_kill_with_the_drains_grace_period(world):
    on_executor(world, "t")
    drain(world, 20)
    kill = world.executor_events("ex")[-1]
    assert kill.type == executor_pb2.Event.KILL
    assert kill.kill.kill_policy.grace_period.nanoseconds == 20 * 10**9


def test_drain_without_a_grace_period_sends_kills_without_a_kill_policy(world):
    on_executor(world, "t")
    drain(world)
    assert not world.executor_events("ex")[-1].kill.HasField("kill_policy")


def test_task_killed_by_its_executor_during_drain_has_the_draining_reason(world):
    on_executor(world, "t")
    world.acknowledge_all("t")
    drain(world)
    killed(world, "t")
    assert (world.last("t").state, world.last("t").reason) == (pb.TASK_KILLED, DRAINING)


def test_draining_executor_is_shut_down_after_its_last_task_ends(world):
    on_executor(world, "a", "b")
    drain(world)
    killed(world, "a", b"1" * 16)
    assert "SHUTDOWN" not in world.executor_event_types("ex")
    killed(world, "b", b"2" * 16)
    assert world.executor_event_types("ex")[-2:] == ["ACKNOWLEDGED", "SHUTDOWN"]
    world.advance(5)
    assert world.kills()[-1] == (world.container("ex"), "KILL")


def test_drain_shuts_down_an_idle_executor_and_kills_it_after_the_grace_period(world):
    on_executor(world, "t", shutdown_grace_period=pb.DurationInfo(nanoseconds=60 * 10**9))
    killed(world, "t")
    assert "SHUTDOWN" not in world.executor_event_types("ex")
    drain(world, 2)
    assert world.executor_event_types("ex")[-1] == "SHUTDOWN"
    world.advance(2)
    assert world.kills()[-1] == (world.container("ex"), "KILL")


def test_executor_ignoring_the_drain_kill_is_shut_down_after_the_grace(world):
    on_executor(world, "t")
    drain(world, 10)
    world.advance(9)
    drain(world, 10)
    assert world.executor_event_types("ex")[-1] == "KILL"
    world.advance(1)
    assert world.executor_event_types("ex")[-1] == "SHUTDOWN"
    world.advance(5)
    assert world.kills() == [(world.container("ex"), "KILL")]


def test_drain_without_a_grace_period_never_shuts_down_a_busy_executor(world):
    on_executor(world, "t")
    drain(world)
    world.advance(10_000)
    assert "SHUTDOWN" not in world.executor_event_types("ex")


def test_drain_kills_an_undelivered_task_without_involving_the_executor(world):
    world.run(for_executor("t"))
    world.started("ex")
    drain(world)
    assert (world.last("t").state, world.last("t").reason) == (pb.TASK_KILLED, DRAINING)
    assert world.kills() == [(world.container("ex"), "TERM")]


# ---- What comes is dropped -------------------------------------------------------------------


@pytest.mark.parametrize("aware", [False, True])
def test_task_arriving_during_a_drain_is_dropped(world, aware):
    world.framework = framework_info(*([CAPABILITY.PARTITION_AWARE] if aware else []))
    drain(world)
    world.run(command("t"))
    assert world.specs() == []
    assert world.last("t").state == (pb.TASK_DROPPED if aware else pb.TASK_LOST)
    assert world.last("t").reason == DRAINING
    assert world.last("t").source == pb.TaskStatus.SOURCE_AGENT


def test_executor_of_a_task_dropped_by_a_drain_is_reported_as_exited(world):
    drain(world)
    order = Event.RunTasks(
        framework_info=world.framework,
        tasks=[for_executor("t")],
        new_executors=[pb.ExecutorID(value="ex")],
    )
    world.master(Event(type=Event.RUN_TASKS, run_tasks=order))
    [call] = world.calls(agent_pb2.Call.EXECUTOR_EXITED)
    exited = call.executor_exited
    assert (exited.framework_id.value, exited.executor_id.value) == (FRAMEWORK, "ex")
    assert exited.status == -1


def test_executor_started_without_a_drain_is_not_reported_as_exited(world):
    order = Event.RunTasks(
        framework_info=world.framework,
        tasks=[for_executor("t")],
        new_executors=[pb.ExecutorID(value="ex")],
    )
    world.master(Event(type=Event.RUN_TASKS, run_tasks=order))
    assert world.calls(agent_pb2.Call.EXECUTOR_EXITED) == []


def test_tasks_are_accepted_again_after_the_drain_is_cancelled(world):
    drain(world)
    end_drain(world)
    running(world, command("t"))
    assert world.core.state.tasks[FRAMEWORK, "t"].state == pb.TASK_RUNNING


def test_cancelling_the_drain_cancels_the_pending_executor_shutdown(world):
    on_executor(world, "t")
    drain(world, 10)
    end_drain(world)
    world.advance(100)
    assert "SHUTDOWN" not in world.executor_event_types("ex")


# ---- Restarts --------------------------------------------------------------------------------


def registered(world):
    return world.core.register_call("v", 1).register


def test_registration_reports_whether_the_agent_is_draining(world):
    capabilities = [each.type for each in registered(world).capabilities]
    assert pb.AgentInfo.Capability.AGENT_DRAINING in capabilities
    assert not registered(world).draining
    drain(world)
    assert registered(world).draining
    end_drain(world)
    assert not registered(world).draining


def test_restarted_agent_resumes_the_drain_with_the_remaining_grace(world):
    running(world, command("t"))
    drain(world, 30)
    world.advance(20)
    world.restart()
    assert registered(world).draining
    world.core.on_accepting_executors(world.clock.now())
    world.collect()
    world.advance(9)
    assert [signal for _, signal in world.kills()] == ["TERM"]
    world.advance(1)
    assert [signal for _, signal in world.kills()] == ["TERM", "KILL"]
    world.register()
    world.ended("t", 9)
    world.acknowledge_all("t")
    assert (world.last("t").state, world.last("t").reason) == (pb.TASK_KILLED, DRAINING)
    world.run(command("u"))
    assert world.last("u").reason == DRAINING


def test_agent_that_crashed_right_after_a_drain_kills_its_tasks_on_restart(world):
    running(world, command("t"))
    records = dict(world.records)
    drain(world)
    # Only the drain was checkpointed, none of its effects.
    world.records = {**records, **{k: v for k, v in world.records.items() if "agent" in k[1]}}
    world.restart()
    world.core.on_accepting_executors(world.clock.now())
    world.collect()
    assert world.kills() == [(world.container("t"), "TERM")]


def test_drain_kill_is_resent_to_an_executor_after_an_agent_restart(world):
    on_executor(world, "t")
    drain(world, 30)
    world.restart()
    world.core.on_accepting_executors(world.clock.now())
    world.subscribe("ex", unacknowledged_tasks=[for_executor("t")])
    assert world.executor_event_types("ex")[-1] == "KILL"
    world.report("ex", status("t", pb.TASK_KILLED, b"k" * 16))
    assert "SHUTDOWN" in world.executor_event_types("ex")


def test_cancelled_drain_stays_cancelled_after_a_restart(world):
    drain(world)
    end_drain(world)
    world.restart()
    assert not registered(world).draining


# ---- Sent away -------------------------------------------------------------------------------


def send_away(world):
    order = Event.Shutdown(message="agent A1 was marked as gone")
    return world.master(Event(type=Event.SHUTDOWN, shutdown=order))


def sent_away(world):
    return [each.reason for each in world.of(MasterShutdown)]


def test_master_shutdown_kills_the_tasks_and_then_stops_the_agent(world):
    running(world, command("t", grace_s=7))
    send_away(world)
    assert world.kills() == [(world.container("t"), "TERM")]
    world.advance(7)
    assert world.kills()[-1] == (world.container("t"), "KILL")
    assert sent_away(world) == []
    world.ended("t", 9)
    assert sent_away(world) == ["agent A1 was marked as gone"]
    assert world.stops() == []


def test_repeated_master_shutdown_stops_the_agent_once(world):
    running(world, command("t"))
    send_away(world)
    send_away(world)
    world.ended("t", 9)
    send_away(world)
    assert len(sent_away(world)) == 1


def test_master_shutdown_stops_an_idle_agent_at_once(world):
    send_away(world)
    assert len(sent_away(world)) == 1


def test_task_arriving_after_master_shutdown_is_dropped(world):
    running(world, command("t"))
    send_away(world)
    world.run(command("u"))
    assert world.last("u").reason == pb.TaskStatus.REASON_AGENT_REMOVED


def test_operator_stop_still_works_after_a_master_shutdown(world):
    send_away(world)
    world.core.on_stop(world.clock.now())
    world.collect()
    assert [each.requested for each in world.stops()] == [True]
