"""The history of completed executors and tasks shown to operators."""

import pytest

from agent.core.state.history import (
    MAX_STATUSES,
    MAX_TASKS,
    CompletedExecutors,
    record_completion,
    record_status,
)
from agent.core.state.records import Executor, Framework, Task
from mesos_py.base.clock import Now
from mesos_py.model.task_states import short_name
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import FRAMEWORK, AgentWorld, command, for_executor, framework_info
from tests.kit.agent.core import status as reported


def executor(container_id="c1"):
    return Executor((FRAMEWORK, "e"), container_id, Framework(framework_info()), ("s",), None)


def task(of, task_id="t1", **info):
    named = pb.TaskInfo(task_id=pb.TaskID(value=task_id), **info)
    return Task((FRAMEWORK, task_id), named, of, Now(0.0, 0.0))


def story(of):
    return [short_name(each.state) for each in of.statuses]


def status(state, **fields):
    return pb.TaskStatus(state=state, **fields)


def test_completed_command_task_is_kept_with_its_status_history():
    world = AgentWorld()
    world.run(command("t1"))
    world.started("t1", pid=7)
    world.ended("t1")
    (ended,) = world.core.state.completed_executors
    assert ended.key == (FRAMEWORK, "t1")
    (its,) = ended.completed
    assert story(its) == ["STARTING", "RUNNING", "FINISHED"]
    tally = world.core.state.counters
    assert (tally.updates, tally.executors_ended, tally.ended) == (3, 1, {pb.TASK_FINISHED: 1})


def test_failed_command_launch_is_counted_and_listed_as_completed():
    world = AgentWorld()
    world.run(command("t1"))
    world.failed("t1", "no such user")
    assert world.core.state.counters.launches_failed == 1
    assert [each.key[1] for each in world.core.state.completed_executors] == ["t1"]


def test_running_custom_executor_lists_its_completed_tasks():
    world = AgentWorld()
    world.run(for_executor("t1"), for_executor("t2"))
    world.started("ex", pid=7)
    world.subscribe("ex")
    world.report("ex", reported("t1", pb.TASK_FINISHED))
    (running,) = world.core.state.executors.values()
    assert [each.key[1] for each in running.completed] == ["t1"]
    assert list(running.tasks) == ["t2"]
    assert not len(world.core.state.completed_executors)


def test_unacknowledged_finished_task_is_listed_as_completed_after_restart():
    world = AgentWorld()
    world.run(command("t1"))
    world.started("t1", pid=7)
    world.ended("t1")
    world.restart()
    (ended,) = world.core.state.completed_executors
    assert [story(each) for each in ended.completed] == [["FINISHED"]]


def test_status_history_collapses_repeated_states_and_is_bounded():
    task_info = task(executor())
    record_status(task_info, status(pb.TASK_RUNNING, message="first"))
    record_status(task_info, status(pb.TASK_RUNNING, message="second"))
    assert [each.message for each in task_info.statuses] == ["second"]
    for _ in range(MAX_STATUSES):
        record_status(task_info, status(pb.TASK_KILLING))
        record_status(task_info, status(pb.TASK_RUNNING))
    assert len(task_info.statuses) == MAX_STATUSES


def test_task_history_strips_data_fields_without_mutating_the_originals():
    its = executor()
    task_info = task(its, data=b"x" * 1000, executor=pb.ExecutorInfo(data=b"y"))
    given, info = status(pb.TASK_FINISHED, data=b"z"), task_info.info
    record_status(task_info, given)
    record_completion(task_info)
    assert not task_info.statuses[0].data
    assert given.data == b"z"
    (kept,) = its.completed
    assert (kept.info.data, kept.info.executor.data) == (b"", b"")
    assert info.data == b"x" * 1000
    assert kept.info.HasField("executor")


def test_task_info_without_data_is_not_copied_into_the_history():
    task_info = task(executor())
    info = task_info.info
    record_completion(task_info)
    assert task_info.info is info
    assert not task_info.info.HasField("executor")


def test_executor_keeps_only_its_newest_completed_tasks():
    its = executor()
    for number in range(MAX_TASKS + 2):
        record_completion(task(its, f"t{number}"))
    assert [each.key[1] for each in (its.completed[0], its.completed[-1])] == [
        "t2",
        f"t{MAX_TASKS + 1}",
    ]


@pytest.mark.parametrize(("limit", "left"), [(0, []), (1, ["c3"]), (3, ["c2", "c3"])])
def test_oldest_completed_executors_are_evicted_over_the_task_limit(limit, left):
    past = CompletedExecutors(limit)
    for number, tasks in ((1, 2), (2, 2), (3, 1)):
        its = executor(f"c{number}")
        for at in range(tasks):
            record_completion(task(its, f"t{at}"))
        past.add(its)
    assert [each.container_id for each in past] == left
    assert [past.get(each) is not None for each in ("c1", "c3")] == [False, bool(left)]


def test_completed_executor_added_to_the_history_twice_is_counted_once():
    past, its, other = CompletedExecutors(2), executor("c1"), executor("c2")
    past.add(its)
    record_completion(task(its))
    past.add(its)
    past.add(other)
    record_completion(task(other))
    past.add(other)
    assert [each.container_id for each in past] == ["c1", "c2"]
