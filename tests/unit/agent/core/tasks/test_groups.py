"""Task groups, which are delivered to their executor together or rejected as a whole."""

import pytest

from agent.core.state.effects import KillContainer
from agent.core.state.journal import Kind
from mesos_py.v1 import agent_pb2, executor_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import (
    CAPABILITY,
    AgentWorld,
    command,
    executor_info,
    for_executor,
    framework_info,
    status,
)

Reason = pb.TaskStatus.Reason
Event = executor_pb2.Event


def group(*task_ids: str, **more) -> list[pb.TaskInfo]:
    return [for_executor(task_id, **more) for task_id in task_ids]


def subscribed(*task_ids: str) -> AgentWorld:
    world = AgentWorld()
    world.run_group(*group(*task_ids))
    world.started("ex")
    assert world.subscribe("ex") is None
    return world


def groups(world: AgentWorld) -> list[list[str]]:
    """Return the task IDs of each LAUNCH_GROUP event."""
    return [
        [task.task_id.value for task in event.launch_group.task_group.tasks]
        for event in world.executor_events("ex")
        if event.type == Event.LAUNCH_GROUP
    ]


def ends(world: AgentWorld, *task_ids: str) -> set[tuple[str, str]]:
    return {
        (
            pb.TaskState.Name(world.last(task_id).state),
            Reason.Name(world.last(task_id).reason),
        )
        for task_id in task_ids
    }


def test_task_group_is_sent_in_one_event_to_an_executor_sized_for_all_its_tasks():
    world = AgentWorld()
    world.run_group(*group("a", "b"))
    (spec,) = world.specs()
    assert str(spec.resources()) == "cpus:2.5"
    world.started("ex")
    world.subscribe("ex")
    world.run_group(*group("c"), new=())
    world.run(for_executor("d"))
    assert world.executor_event_types("ex") == [
        "SUBSCRIBED",
        "LAUNCH_GROUP",
        "LAUNCH_GROUP",
        "LAUNCH",
    ]
    assert groups(world) == [["a", "b"], ["c"]]
    assert world.limits() == ["cpus:2.5", "cpus:3.5", "cpus:4.5"]


def test_queued_task_groups_reach_the_executor_as_separate_events():
    world = AgentWorld()
    world.run_group(*group("a", "b"))
    world.run_group(*group("c", "d"), new=())
    world.started("ex")
    world.subscribe("ex")
    assert groups(world) == [["a", "b"], ["c", "d"]]


def test_kill_before_delivery_kills_the_whole_group_and_its_executor():
    world = AgentWorld()
    world.run_group(*group("a", "b"))
    world.kill("b")
    assert ends(world, "a", "b") == {("TASK_KILLED", "REASON_TASK_KILLED_DURING_LAUNCH")}
    assert world.of(KillContainer)


def test_a_kill_before_delivery_leaves_other_groups_of_the_executor_alone():
    world = AgentWorld()
    world.run_group(*group("a", "b"))
    world.run_group(*group("c"), new=())
    world.kill("a")
    assert world.states("c") == []
    world.started("ex")
    world.subscribe("ex")
    assert groups(world) == [["c"]]
    assert world.limits() == ["cpus:1.5"]


def test_kill_after_delivery_is_forwarded_to_the_executor_for_that_task():
    world = subscribed("a", "b")
    world.kill("a", grace_s=2)
    assert [event.kill.task_id.value for event in world.executor_events("ex")[2:]] == ["a"]
    assert world.states("b") == []


def test_drain_kills_each_task_of_a_queued_group_once():
    world = AgentWorld()
    world.run_group(*group("a", "b"))
    drain = agent_pb2.Event.Drain(config=pb.DrainConfig())
    world.master(agent_pb2.Event(type=agent_pb2.Event.DRAIN, drain=drain))
    assert world.states("a") == world.states("b") == ["KILLED"]
    world.acknowledge("b")
    assert world.states("b") == ["KILLED"]


def test_queued_groups_are_delivered_intact_after_an_agent_restart():
    world = AgentWorld()
    world.run_group(*group("z", "b"))
    world.run_group(*group("y", "c"), new=())
    world.restart()
    world.subscribe("ex")
    assert sorted(sorted(each) for each in groups(world)) == [["b", "z"], ["c", "y"]]


def test_group_is_redelivered_only_if_the_executor_did_not_receive_it():
    world = subscribed("a", "b")
    world.core.on_executor_disconnected(("F1", "ex"), world.clock.now())
    world.effects.clear()
    held = [for_executor("a"), for_executor("b")]
    world.subscribe("ex", unacknowledged_tasks=held)
    assert groups(world) == []
    world.subscribe("ex")
    assert groups(world) == [["a", "b"]]


def test_all_tasks_of_a_group_are_checkpointed_in_one_step():
    world = AgentWorld()
    world.run_group(*group("a", "b"))
    tasks = [key[1] for kind, key in world.records if kind is Kind.TASK]
    assert sorted(tasks) == ["a", "b"]


def test_duplicate_launch_of_a_task_group_is_dropped():
    world = AgentWorld()
    world.run_group(*group("a", "b"))
    world.run_group(*group("a", "b"), new=())
    assert world.drops() == ["task is here already"] * 2
    assert world.states("a") == []


def test_whole_group_is_rejected_if_one_task_id_is_in_use():
    world = AgentWorld()
    world.run(command("b"))
    world.run_group(*group("a", "b"))
    assert ends(world, "a") == {("TASK_LOST", "REASON_TASK_INVALID")}
    assert world.states("b") == ["STARTING"]
    assert [spec.executor_id for spec in world.specs()] == ["b"]


def test_task_group_for_an_exited_executor_is_dropped_without_an_executor_restart():
    world = AgentWorld()
    world.framework = framework_info(CAPABILITY.PARTITION_AWARE)
    world.run_group(*group("a", "b"), new=())
    assert ends(world, "a", "b") == {("TASK_DROPPED", "REASON_EXECUTOR_TERMINATED")}
    assert world.specs() == []


def test_task_group_for_a_terminating_executor_is_lost():
    world = subscribed("a")
    world.shut_down_executor("ex")
    world.run_group(*group("b", "c"), new=())
    assert ends(world, "b", "c") == {("TASK_LOST", "REASON_EXECUTOR_TERMINATED")}


def test_executor_launch_failure_fails_all_tasks_of_the_group():
    world = AgentWorld()
    world.run_group(*group("a", "b"))
    world.failed("ex")
    assert ends(world, "a", "b") == {("TASK_FAILED", "REASON_CONTAINER_LAUNCH_FAILED")}


@pytest.mark.parametrize(
    ("tasks", "state", "reason"),
    [
        (
            [for_executor("a"), for_executor("b", executor_info("other"))],
            "TASK_ERROR",
            "REASON_TASK_GROUP_INVALID",
        ),
        (
            [for_executor("a"), for_executor("b", limits={"cpus": pb.Value.Scalar(value=2)})],
            "TASK_LOST",
            "REASON_GC_ERROR",
        ),
    ],
)
def test_one_invalid_task_fails_every_task_of_the_group(tasks, state, reason):
    world = AgentWorld()
    world.run_group(*tasks)
    assert ends(world, "a", "b") == {(state, reason)}
    assert world.specs() == []
    # The master has accounted for the executor and must learn that it is not running.
    assert len(world.calls(agent_pb2.Call.EXECUTOR_EXITED)) == 1


def test_draining_agent_drops_a_new_task_group():
    world = AgentWorld()
    drain = agent_pb2.Event.Drain(config=pb.DrainConfig())
    world.master(agent_pb2.Event(type=agent_pb2.Event.DRAIN, drain=drain))
    world.run_group(*group("a", "b"))
    assert ends(world, "a", "b") == {("TASK_LOST", "REASON_AGENT_DRAINING")}


def test_finished_group_task_releases_only_its_own_resources():
    world = subscribed("a", "b")
    world.report("ex", status("a", pb.TASK_FINISHED))
    assert world.states("a") == ["FINISHED"]
    assert world.limits()[-1] == "cpus:1.5"
