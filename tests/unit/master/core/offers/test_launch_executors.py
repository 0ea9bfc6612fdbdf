"""ACCEPT with custom executors, ids that are still terminating, and exact resource arithmetic."""

import pytest

from master.core.state.ledger import Holder
from master.core.state.records import Task
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.scenes import WHOLE, LaunchScene

Operation = pb.Offer.Operation
MULTI_ROLE = pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.MULTI_ROLE)


@pytest.fixture
def scene():
    made = LaunchScene()
    yield made
    made.world.check()


# ---- Custom executors ----------------------------------------------------------


def test_an_executor_is_charged_once_for_all_its_tasks(scene):
    scene.launch(scene.custom("t1"), scene.custom("t2"))
    assert scene.used == Resources.parse("cpus:2.5;mem:128")
    (scene.offer,) = scene.framework.offers()
    scene.launch(scene.custom("t3"))
    assert scene.used == Resources.parse("cpus:3.5;mem:160")
    assert scene.framework.offers()[0].executor_ids[0].value == "e1"


def test_executor_framework_id_is_filled_in(scene):
    scene.launch(scene.custom("t1"))
    (event,) = scene.agent.take()
    assert event.run_tasks.tasks[0].executor.framework_id.value == scene.framework.id


def test_three_tasks_and_an_executor_of_a_tenth_cpu_sum_to_exactly_four_tenths(scene):
    tasks = [scene.custom(f"t{n}", text="cpus:0.1", own="cpus:0.1") for n in range(3)]
    scene.launch(*tasks)
    assert scene.used == Resources.of(cpus=0.4)


def test_conflicting_executor_info_in_one_call_fails_the_second_task(scene):
    other = scene.custom("t2")
    other.executor.command.value = "another"
    failed = scene.launch(scene.custom("t1"), other)
    assert "an executor with this id and a different ExecutorInfo" in failed["t2"][2]
    assert scene.ordered() == ["t1"]


def test_different_executor_info_for_a_running_executor_id_fails_the_task(scene):
    scene.launch(scene.custom("t1"))
    (scene.offer,) = scene.framework.offers()
    failed = scene.launch(scene.custom("t2", own="cpus:0.6;mem:64"))
    assert "a different ExecutorInfo" in failed["t2"][2]


def test_executor_info_matches_across_reservation_formats(scene):
    """Simulate a framework that adopted RESERVATION_REFINEMENT between the launches."""
    first = scene.custom("t1")
    first.executor.resources[0].role = "*"
    scene.launch(first)
    (scene.offer,) = scene.framework.offers()
    scene.launch(scene.custom("t2"))
    assert scene.ordered() == ["t1", "t2"]


def test_multi_role_executor_resources_keep_their_original_allocation_role():
    """Check that the executor keeps its own role even for tasks of another role."""
    scene = LaunchScene(roles=["a", "b"], capabilities=[MULTI_ROLE])
    first = scene.offer.allocation_info.role
    scene.launch(scene.custom("t1"))
    (scene.offer,) = scene.framework.offers()
    second = scene.offer.allocation_info.role
    assert first != second
    scene.launch(scene.custom("t2"))
    runs = scene.agent.take(agent_pb2.Event.RUN_TASKS)
    one, two = (info for run in runs for info in run.run_tasks.tasks)
    for task, role in ((one, first), (two, second)):
        assert {each.allocation_info.role for each in task.resources} == {role}
        assert {each.allocation_info.role for each in task.executor.resources} == {first}


def test_task_fails_if_task_plus_executor_resources_exceed_the_offer(scene):
    failed = scene.launch(scene.custom("t1", text="cpus:4;mem:32"))
    assert failed["t1"][2] == "resources.cpus: 4.5 wanted, the offers have 4 left"
    assert scene.used == EMPTY
    framework = scene.world.cluster.frameworks[scene.framework.id]
    assert framework.executors == {}


def test_executor_is_charged_with_the_next_task_when_its_first_one_fails(scene):
    failed = scene.launch(scene.custom("t1", text="cpus:4"), scene.custom("t2"))
    assert list(failed) == ["t1"]
    assert scene.used == Resources.parse("cpus:1.5;mem:96")


def test_an_executor_without_resources_is_charged_nothing(scene):
    scene.launch(scene.custom("t1", own=""))
    assert scene.used == Resources.parse("cpus:1;mem:32")
    framework = scene.world.cluster.frameworks[scene.framework.id]
    assert list(framework.executors) == [(scene.agent.id, "e1")]


# ---- What is still ending ----------------------------------------------------------


def come_again_under_the_same_id(scene):
    """Tear down, forget and resubscribe the framework while its processes are still running."""
    scene.framework.call(type=sched.Call.TEARDOWN)
    scene.world.cluster.completed_frameworks.clear()
    scene.framework.subscribe()
    (scene.offer,) = scene.framework.offers()


def test_id_of_a_still_terminating_task_cannot_be_reused_on_its_agent(scene):
    scene.launch(scene.task("t1"))
    come_again_under_the_same_id(scene)
    failed = scene.launch(scene.task("t1"), scene.task("t2"))
    assert "task with this id is still terminating" in failed["t1"][2]
    assert list(failed) == ["t1"]


def test_id_of_a_still_terminating_executor_cannot_be_reused_on_its_agent(scene):
    scene.launch(scene.custom("t1"))
    come_again_under_the_same_id(scene)
    failed = scene.launch(scene.custom("t2"))
    assert "executor with this id is still terminating" in failed["t2"][2]


# ---- Exactness ----------------------------------------------------------


def test_resources_stay_exact_after_many_fractional_tasks_finish():
    scene = LaunchScene()
    sizes = ["cpus:0.1;mem:1.5", "cpus:0.2;mem:0.001", "cpus:0.66;mem:33.333"]
    for batch in range(20):
        tasks = [scene.task(f"{batch}-{n}", sizes[n % 3]) for n in range(9)]
        assert scene.launch(*tasks) == {}
        for n, task in enumerate(tasks):
            state = pb.TASK_FINISHED if n % 2 else pb.TASK_FAILED
            uuid = scene.agent.report(task.task_id.value, state, scene.framework)
            scene.framework.acknowledge(scene.agent, task.task_id.value, uuid)
        assert scene.used == EMPTY
        scene.framework.take()
        (scene.offer,) = scene.framework.offers()
        assert Resources.from_proto("o", scene.offer.resources) == Resources.parse(WHOLE)
    scene.world.check()


def test_task_resource_ledger_key_is_built_from_its_framework_role_and_id():
    assert Task("f", "t", "a", "n", "*", EMPTY).holder == Holder("f", "*", "task", "t")
