"""The targets of EXPLAIN."""

import grpc
import pytest

from mesos_py.resources import Resources
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.operator_service import named

Call = op.Call


async def explained(scene, framework=None, task=None):
    response = await scene.ask(Call.EXPLAIN, explain=Call.Explain(**named(framework, task)))
    return response.explain.frameworks


async def test_explain_without_a_target_covers_every_framework(scene):
    scene.world.agent()
    framework = scene.world.framework("one")
    scene.world.framework("two")
    framework.call(type=sched.Call.SUPPRESS, suppress=sched.Call.Suppress(roles=["nonsense"]))
    one, two = await explained(scene)
    assert (one.name, two.name) == ("one", "two")
    assert not one.HasField("last_offer_time")
    (refusal,) = one.refusals
    assert (refusal.code, refusal.count) == ("invalid-value", 1)
    scene.world.settle()
    one, two = await explained(scene)
    assert [each.offers_sent for each in (one, two)] in ([1, 0], [0, 1])
    assert one.HasField("last_offer_time") != two.HasField("last_offer_time")


async def test_explain_reports_that_a_framework_has_ended(scene):
    framework = scene.world.framework()
    framework.call(type=sched.Call.TEARDOWN)
    (entry,) = await explained(scene, framework)
    assert list(entry.findings) == ["the framework has ended"]
    assert len(await explained(scene)) == 0


async def test_explain_of_a_task_reports_its_state_and_host(scene):
    scene.world.agent("web1")
    framework = scene.world.framework()
    framework.start("t1")
    (entry,) = await explained(scene, task="t1")
    assert list(entry.findings) == ["task 't1' is STAGING on web1"]
    (entry,) = await explained(scene, framework, "t1")
    assert entry.framework_id.value == framework.id


async def test_unmet_resource_need_can_be_explained_by_its_name(scene):
    scene.world.agent(resources="cpus:2;mem:100")
    framework = scene.world.framework()
    need = pb.Request(name="big", resources=Resources.parse("cpus:100").to_proto())
    framework.call(type=sched.Call.REQUEST, request=sched.Call.Request(requests=[need]))
    for owner in (None, framework):
        (entry,) = await explained(scene, owner, "big")
        assert entry.findings[0] == "'big' needs 100 CPUs, largest agent has 2"
        assert entry.requests[0].name == "big"


@pytest.mark.parametrize("known", [True, False])
async def test_explain_of_an_unknown_task_or_framework_returns_not_found(scene, known):
    framework = scene.world.framework()
    wanted = Call.Explain(task_id=pb.TaskID(value="x"))
    if known:
        wanted.framework_id.value = framework.id
    code, _ = await scene.refused(Call.EXPLAIN, explain=wanted)
    assert code == grpc.StatusCode.NOT_FOUND
    wanted = Call.Explain(framework_id=pb.FrameworkID(value="nobody"))
    code, _ = await scene.refused(Call.EXPLAIN, explain=wanted)
    assert code == grpc.StatusCode.NOT_FOUND
