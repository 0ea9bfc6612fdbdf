"""Tasks that exceed max_completion_time, in custom executors and on short-task capacity."""

from mesos_py.v1 import executor_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import FRAMEWORK, AgentWorld, command, for_executor, status

REASON = pb.TaskStatus


def uuid(number: int) -> bytes:
    return bytes([number]) * 16


def limited(task_id: str, seconds: float = 60, **info) -> pb.TaskInfo:
    limit = pb.DurationInfo(nanoseconds=int(seconds * 1e9))
    return for_executor(task_id, max_completion_time=limit, **info)


def told_kills(world: AgentWorld) -> list[tuple[str, float]]:
    """Return the tasks that the executor was asked to kill, with their grace periods."""
    return [
        (event.kill.task_id.value, event.kill.kill_policy.grace_period.nanoseconds / 1e9)
        for event in world.executor_events("ex")
        if event.type == executor_pb2.Event.KILL
    ]


def running_for(world: AgentWorld, *tasks: pb.TaskInfo) -> AgentWorld:
    world.run(for_executor("first"), *tasks)
    world.started("ex")
    world.subscribe("ex")
    for number, task in enumerate(tasks, 1):
        world.report("ex", status(task.task_id.value, pb.TASK_RUNNING, uuid(number)))
    world.executor_events("ex")
    return world


def test_task_past_its_deadline_is_killed_via_its_executor_and_reported_as_failed():
    world = running_for(AgentWorld(), limited("a"))
    world.advance(59.9)
    assert told_kills(world) == []
    world.advance(0.1)
    assert told_kills(world) == [("a", 0.0)]
    world.report("ex", status("a", pb.TASK_KILLED, uuid(9), message="as told"))
    world.acknowledge_all("a")
    last = world.last("a")
    assert (last.state, last.source) == (pb.TASK_FAILED, pb.TaskStatus.SOURCE_EXECUTOR)
    assert last.reason == REASON.REASON_MAX_COMPLETION_TIME_REACHED
    assert last.message == "Task exceeded its max_completion_time"
    world.advance(1000)
    assert not world.kills()
    assert [task.key[1] for task in world.core.state.tasks.values()] == ["first"]


def test_custom_executor_task_over_the_short_task_time_limit_reports_that_limit():
    world = running_for(AgentWorld(), limited("a", 1.5, short=True))
    world.advance(1.5)
    world.report("ex", status("a", pb.TASK_FAILED, uuid(9)))
    world.acknowledge_all("a")
    assert world.last("a").message == ("Task exceeded the limit of 1.5 s for short tasks")


def test_task_finishing_at_its_deadline_is_reported_as_finished():
    world = running_for(AgentWorld(), limited("a"))
    world.advance(60)
    world.report("ex", status("a", pb.TASK_FINISHED, uuid(9)))
    world.acknowledge_all("a")
    assert world.states("a")[-1] == "FINISHED"


def test_executor_ignoring_a_deadline_kill_is_killed_with_all_its_tasks():
    world = running_for(AgentWorld(kill_grace_s=3), limited("a"))
    world.advance(62.9)
    assert not world.kills()
    world.advance(0.1)
    assert [name for _, name in world.kills()] == ["KILL"]
    world.ended("ex", 9)
    world.acknowledge_all("a")
    assert world.last("a").reason == REASON.REASON_MAX_COMPLETION_TIME_REACHED
    last = world.last("first")
    assert (last.state, last.reason) == (pb.TASK_FAILED, REASON.REASON_EXECUTOR_TERMINATED)
    assert last.message == "Executor did not end task 'a' after its max_completion_time"


def test_completion_deadline_does_not_shorten_the_grace_period_of_an_earlier_kill():
    world = running_for(AgentWorld(kill_grace_s=3), limited("a"))
    world.advance(50)
    world.kill("a", grace_s=20)
    world.advance(10)
    assert told_kills(world) == [("a", 20.0)]
    world.advance(19.9)
    assert not world.kills()
    world.advance(0.1)
    assert world.kills()


def test_deadline_kill_is_sent_when_the_executor_resubscribes():
    world = running_for(AgentWorld(), limited("a"))
    world.advance(50)
    world.core.on_executor_disconnected((FRAMEWORK, "ex"), world.clock.now())
    world.advance(10)
    assert told_kills(world) == []
    world.subscribe("ex")
    assert told_kills(world) == [("a", 0.0)]


def test_completion_deadline_starts_at_first_delivery_to_the_executor():
    world = AgentWorld()
    world.run(limited("a"))
    world.started("ex")
    world.advance(50)
    world.subscribe("ex")
    world.advance(30)
    world.subscribe("ex")  # resubscribes and gets the task again
    world.advance(29.9)
    assert told_kills(world) == []
    world.advance(0.1)
    assert told_kills(world) == [("a", 0.0)]


def test_completion_deadline_and_its_failure_reason_survive_an_agent_restart():
    world = running_for(AgentWorld(), limited("a"))
    world.advance(60)
    world.restart()
    world.register()
    world.advance(0.1)
    world.subscribe("ex")
    assert told_kills(world) == [("a", 0.0)]
    world.report("ex", status("a", pb.TASK_KILLED, uuid(9)))
    world.acknowledge_all("a")
    assert world.last("a").reason == REASON.REASON_MAX_COMPLETION_TIME_REACHED


def test_command_task_over_the_short_task_time_limit_reports_that_limit():
    world = AgentWorld()
    limit = pb.DurationInfo(nanoseconds=10**9)
    world.run(command("t", max_completion_time=limit, short=True))
    world.started("t")
    world.advance(1)
    world.ended("t", 9)
    world.acknowledge_all("t")
    assert world.last("t").message == ("Task exceeded the limit of 1 s for short tasks")
