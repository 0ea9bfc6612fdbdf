"""Finding the task that an operator call names."""

import pytest

from master.api.operator.lookups import find_task
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

Call = op.Call


async def test_find_task_prefers_the_live_task_over_completed_ones(scene):
    agent, framework = scene.world.agent(), scene.world.framework(failover_timeout=60.0)
    for _ in range(2):
        (offer,) = framework.offers()
        framework.launch(offer, scene.world.task("t1", cpus=100))
    framework.start("t1")
    assert find_task(scene.world.cluster, "", "t1").state == pb.TASK_STAGING
    uuid = agent.report("t1", pb.TASK_FINISHED, framework)
    framework.acknowledge(agent, "t1", uuid)
    assert find_task(scene.world.cluster, framework.id, "t1").state == pb.TASK_FINISHED


async def test_find_task_finds_tasks_of_a_torn_down_framework(scene):
    agent, framework = scene.world.agent(), scene.world.framework()
    framework.start("t1")
    framework.call(type=sched.Call.TEARDOWN)
    assert find_task(scene.world.cluster, "", "t1").state == pb.TASK_KILLING
    agent.report("t1", pb.TASK_KILLED, framework, uuid=b"")
    assert find_task(scene.world.cluster, "", "t1").state == pb.TASK_KILLED
    assert find_task(scene.world.cluster, framework.id, "t1").state == pb.TASK_KILLED


async def test_task_id_used_by_two_frameworks_requires_a_framework_id(scene):
    world = scene.world
    ends = []
    for name in ("first", "second"):
        world.agent(resources="cpus:1;mem:32")
        framework = world.framework(name, failover_timeout=60.0)
        framework.start("t1", text="cpus:1;mem:32")
        ends.append(framework)
    with pytest.raises(Conflict, match="exists in several frameworks") as caught:
        find_task(scene.world.cluster, "", "t1")
    assert all(framework.id in str(caught.value) for framework in ends)
    assert find_task(scene.world.cluster, ends[0].id, "t1").framework_id == ends[0].id


async def test_find_task_rejects_empty_and_unknown_ids(scene):
    framework = scene.world.framework()
    with pytest.raises(InvalidValue, match="must not be empty"):
        find_task(scene.world.cluster, "", "")
    with pytest.raises(NotFound, match="task 'x'"):
        find_task(scene.world.cluster, framework.id, "x")
    with pytest.raises(NotFound, match="framework 'nobody'"):
        find_task(scene.world.cluster, "nobody", "x")
