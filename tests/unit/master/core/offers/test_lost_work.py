"""Which kills count as preemptions, and the metric of the work that they destroy."""

import pytest

from master.api.metrics.exporter import families
from mesos_py.model.task_states import TASK_KILLED, TASK_RUNNING
from mesos_py.model.task_units import UnitLabels
from tests.kit.master.revoking import PREEMPTED, Call, Scene


def scene_with(**units):
    """Replace the scene's tasks by tasks with these names and labels."""
    scene = Scene()
    for number in range(1, 5):
        scene.end(f"t{number}")
    tasks = [scene.world.task(name, text="cpus:1;mem:100") for name in units]
    for task, unit in zip(tasks, units.values(), strict=True):
        if isinstance(unit, UnitLabels):
            unit.add_to(task)
        else:
            task.revocation_cost = unit
    scene.framework.launch(scene.world.grant(scene.framework, scene.agent), *tasks)
    for name in units:
        scene.agent.report(name, TASK_RUNNING, scene.framework)
    return scene


def is_own_kill_a_preemption(scene, task_id):
    scene.framework.call(type=Call.KILL, kill=Call.Kill(task_id={"value": task_id}))
    return scene.kills()[-1].reason == PREEMPTED


def lost_seconds(scene):
    name = "mesos_py_master_preempted_resource_seconds"
    listed = families(scene.world.cluster, 0, scene.world.clock.now())
    [found] = (each for each in listed if each.name == name)
    return {sample.labels["resource"]: sample.value for sample in found.samples}


def test_schedulers_kill_is_a_preemption_only_for_a_task_that_the_notice_names():
    scene = Scene()
    scene.revoke()
    assert [is_own_kill_a_preemption(scene, each) for each in ("t1", "t3")] == [True, False]


@pytest.mark.parametrize("unit", [0.0, UnitLabels(service="web")])
def test_worker_or_service_that_leaves_when_asked_is_not_preempted(unit):
    scene = scene_with(a=unit)
    scene.revoke("cpus:1", "a")
    assert not is_own_kill_a_preemption(scene, "a")


def test_members_that_are_stopped_after_a_preemption_in_their_gang_are_preempted_too():
    scene = scene_with(a=UnitLabels(gang="g"), b=UnitLabels(gang="g"), c=UnitLabels(gang="h"))
    scene.revoke("cpus:1", "a")
    scene.world.advance(5)
    assert scene.killed() == ["a"]
    assert [is_own_kill_a_preemption(scene, each) for each in "bc"] == [True, False]


def test_metric_counts_each_preempted_batch_task_once():
    scene = scene_with(a=UnitLabels(), b=UnitLabels(), web=UnitLabels(service="web"))
    assert lost_seconds(scene) == {"cpus": 0, "gpus": 0, "mem": 0}
    scene.world.clock.wall_s += 3600
    for task_id in ("a", "a", "web"):
        scene.agent.report(task_id, TASK_KILLED, scene.framework, reason=PREEMPTED)
    scene.end("b")
    assert lost_seconds(scene) == pytest.approx({"cpus": 3600, "gpus": 0, "mem": 360_000}, rel=0.01)
