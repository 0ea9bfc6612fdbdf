"""Dispatch of operator calls, and their gRPC status codes."""

import math

import grpc
import pytest

from master.api.operator.call_table import CALLS
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.operator_service import named

Call = op.Call


# Calls that need a target, such as an agent, a framework or a role.
ABOUT_SOMEBODY = {
    Call.TEARDOWN,
    Call.KILL_TASK,
    Call.SIGNAL_TASK,
    Call.EXTEND_TASKS,
    Call.CHECK_DRAIN,
    Call.DRAIN_AGENT,
    Call.DEACTIVATE_AGENT,
    Call.REACTIVATE_AGENT,
    Call.DEACTIVATE_DEVICE,
    Call.REACTIVATE_DEVICE,
    Call.MARK_AGENT_GONE,
    Call.START_MAINTENANCE,
    Call.STOP_MAINTENANCE,
    Call.SET_QUOTA,
    Call.REMOVE_QUOTA,
    Call.RESERVE_RESOURCES,
    Call.UNRESERVE_RESOURCES,
    Call.CREATE_VOLUMES,
    Call.DESTROY_VOLUMES,
    Call.GROW_VOLUME,
    Call.SHRINK_VOLUME,
    Call.CHECK_CHANGE,
    Call.CREATE_ADVANCE_RESERVATION,
    Call.DELETE_ADVANCE_RESERVATION,
}


# Mesos calls that are declared only so that they can be rejected by name.
NOT_THERE = {
    Call.UNKNOWN,
    *(Call.LIST_FILES, Call.READ_FILE),
    # A stream, available over HTTP only.
    Call.SUBSCRIBE,
}


def test_every_operator_call_has_a_handler():
    assert (
        set(Call.Type.values()) - {kind for kind, spec in CALLS.items() if spec.handler}
        == NOT_THERE
    )


@pytest.mark.parametrize("kind", sorted(set(Call.Type.values()) - NOT_THERE))
async def test_each_operator_call_returns_its_response_type_or_the_expected_error(scene, kind):
    if kind in ABOUT_SOMEBODY:
        code, _ = await scene.refused(kind)
        assert code in (grpc.StatusCode.NOT_FOUND, grpc.StatusCode.INVALID_ARGUMENT)
        return
    if kind in (Call.GET_PLAN_STATUS, Call.APPLY_PLAN):
        code, details = await scene.refused(kind)
        assert (code, "--allocator plan" in details) == (grpc.StatusCode.ABORTED, True)
        return
    if kind == Call.GET_USAGE_REPORT:
        assert "--work-dir" in (await scene.refused(kind))[1]
        return
    if kind == Call.APPLY_SECURITY_POLICY:
        code, details = await scene.refused(kind)
        assert (code, "--security-dir" in details) == (grpc.StatusCode.ABORTED, True)
        return
    response = await scene.ask(kind)
    name = Call.Type.Name(kind)
    assert op.Response.Type.Name(response.type) in (name, "DONE")


@pytest.mark.parametrize("kind", [Call.UNKNOWN, 77, -1])
async def test_unknown_call_type_is_an_invalid_argument(scene, kind):
    code, details = await scene.refused(kind)
    assert code == grpc.StatusCode.INVALID_ARGUMENT
    assert details == f"type: {kind}: is not supported by this master"


async def test_get_state_includes_agents_frameworks_tasks_and_executors(scene):
    agent = scene.world.agent()
    framework = scene.world.framework(failover_timeout=60.0)
    (offer,) = framework.offers()
    task = scene.world.custom_task("t1", own="")
    framework.launch(offer, task)
    ended = scene.world.framework("ended")
    ended.call(type=sched.Call.TEARDOWN)
    state = (await scene.ask(Call.GET_STATE)).get_state
    assert [each.agent_info.id.value for each in state.get_agents.agents] == [agent.id]
    shown = state.get_frameworks
    assert [each.framework_info.name for each in shown.frameworks] == ["f"]
    assert [each.framework_info.name for each in shown.completed_frameworks] == ["ended"]
    assert [each.task_id.value for each in state.get_tasks.tasks] == ["t1"]
    (executor,) = state.get_executors.executors
    assert executor.executor_info.executor_id.value == "e1"


async def test_get_tasks_separates_live_unreachable_and_completed_tasks(scene):
    agent, other = scene.world.agent(), scene.world.agent()
    framework = scene.world.framework(failover_timeout=1e6)
    for offer in framework.offers():
        name = "here" if offer.agent_id.value == agent.id else "away"
        framework.launch(offer, scene.world.task(name), scene.world.task("big", cpus=100))
    other.disconnect()
    scene.world.advance(75)
    tasks = (await scene.ask(Call.GET_TASKS)).get_tasks
    assert [t.task_id.value for t in tasks.tasks] == ["here"]
    assert [t.task_id.value for t in tasks.unreachable_tasks] == ["away"]
    assert [t.task_id.value for t in tasks.completed_tasks] == ["big", "big"]
    wanted = Call.GetTasks(**named(framework, "away"))
    tasks = (await scene.ask(Call.GET_TASKS, get_tasks=wanted)).get_tasks
    assert (len(tasks.tasks), len(tasks.unreachable_tasks)) == (0, 1)


async def test_get_tasks_for_an_unknown_framework_returns_not_found(scene):
    wanted = Call.GetTasks(framework_id=pb.FrameworkID(value="nobody"))
    code, details = await scene.refused(Call.GET_TASKS, get_tasks=wanted)
    assert code == grpc.StatusCode.NOT_FOUND
    assert "'nobody'" in details


async def test_updated_weights_appear_in_get_roles_and_get_weights(scene):
    scene.world.framework(role="web")
    weights = Call.UpdateWeights(
        weight_infos=[pb.WeightInfo(role="web", weight=2), pb.WeightInfo(role="db", weight=0.5)]
    )
    response = await scene.ask(Call.UPDATE_WEIGHTS, update_weights=weights)
    assert response.type == op.Response.DONE
    roles = (await scene.ask(Call.GET_ROLES)).get_roles.roles
    assert [(role.name, role.weight) for role in roles] == [("db", 0.5), ("web", 2.0)]
    shown = (await scene.ask(Call.GET_WEIGHTS)).get_weights.weight_infos
    assert [(info.role, info.weight) for info in shown] == [("db", 0.5), ("web", 2.0)]


@pytest.mark.parametrize(
    "wrong",
    [
        pb.WeightInfo(role="db", weight=0),
        pb.WeightInfo(role="db", weight=-1),
        pb.WeightInfo(role="db", weight=math.nan),
        pb.WeightInfo(role="db", weight=math.inf),
        pb.WeightInfo(role="a b", weight=1),
        pb.WeightInfo(weight=1),
    ],
)
async def test_one_invalid_weight_rejects_the_whole_update(scene, wrong):
    infos = [pb.WeightInfo(role="web", weight=2), wrong]
    weights = Call.UpdateWeights(weight_infos=infos)
    code, _ = await scene.refused(Call.UPDATE_WEIGHTS, update_weights=weights)
    assert code == grpc.StatusCode.INVALID_ARGUMENT
    assert scene.world.cluster.weights == {}


async def test_handler_bug_returns_internal_and_the_master_keeps_serving(scene):
    agent = scene.world.agent()
    scene.world.cluster.agents[agent.id].total = None
    code, _ = await scene.refused(Call.GET_AGENTS)
    assert code == grpc.StatusCode.INTERNAL
    scene.world.cluster.agents[agent.id].total = scene.world.cluster.ledger.free(agent.id)
    assert (await scene.ask(Call.GET_AGENTS)).get_agents.agents
