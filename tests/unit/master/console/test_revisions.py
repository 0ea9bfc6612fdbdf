"""The master refuses console actions on objects that changed after the page showed them."""

from functools import partial

import pytest

from master.console import revisions
from mesos_py.errors import Conflict, InvalidValue
from mesos_py.policy import RolePolicy
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.operator_pb2 import Call

ACTIONS = [Call.Type.Name(kind) for kind in (*revisions.SUBJECTS, Call.APPLY_PLAN)]


async def act(scene, name, revision, **payload):
    call = Call(type=name, **{name.lower(): payload})
    check = partial(revisions.require_seen, scene.query(revision=revision), call)
    return await scene.service.answer(call, precondition=check)


async def set_weight(scene, revision, weight):
    change = {"role": "web", "policy": {"weight": weight}, "fields": ["weight"]}
    await act(scene, "UPDATE_ROLES", revision, changes=[change])


@pytest.mark.parametrize("name", ACTIONS)
async def test_every_action_requires_a_revision(scene, name):
    with pytest.raises(InvalidValue, match=r"(revision|if_version).*is missing"):
        await act(scene, name, "")


async def test_role_policy_is_saved_only_over_the_one_that_was_shown(scene):
    await set_weight(scene, revisions.NO_POLICY, 2)
    with pytest.raises(Conflict, match="already has a policy"):
        await set_weight(scene, revisions.NO_POLICY, 9)
    (row,) = (await scene.page("roles"))["rows"]
    await set_weight(scene, row["revision"], 3)
    with pytest.raises(Conflict, match="has changed"):
        await set_weight(scene, row["revision"], 9)
    assert scene.world.cluster.policy("web").weight == 3


async def test_policy_that_is_not_durable_yet_counts_as_a_change(scene):
    await set_weight(scene, revisions.NO_POLICY, 2)
    scene.world.cluster.latest_policies = {"web": RolePolicy(weight=5)}
    (row,) = (await scene.page("roles"))["rows"]
    with pytest.raises(Conflict, match="has changed"):
        await set_weight(scene, row["revision"], 9)


@pytest.mark.parametrize("name", ["DRAIN_AGENT", "DEACTIVATE_AGENT", "REACTIVATE_AGENT"])
async def test_agent_action_is_refused_after_another_drain(scene, name):
    agent_id = scene.world.agent().id
    for earlier in ("DEACTIVATE_AGENT", "DRAIN_AGENT"):
        seen = (await scene.page("agent", id=agent_id))["params"]["revision"]
        await act(scene, earlier, seen, agent_id={"value": agent_id})
    with pytest.raises(Conflict, match="has changed"):
        await act(scene, name, seen, agent_id={"value": agent_id})


async def test_kill_is_refused_for_a_later_launch_with_the_same_id(scene):
    agent, framework = scene.world.agent(), scene.world.framework()
    framework.start("t")
    seen = (await scene.page("task", framework=framework.id, id="t"))["revision"]
    framework.acknowledge(agent, "t", agent.report("t", pb.TASK_FAILED, framework))
    scene.world.advance(10)
    framework.start("t")
    with pytest.raises(Conflict, match="has changed"):
        await act(
            scene, "KILL_TASK", seen, framework_id={"value": framework.id}, task_id={"value": "t"}
        )


async def test_teardown_is_refused_after_the_framework_changed(scene):
    framework = scene.world.framework()
    seen = (await scene.page("framework", id=framework.id))["revision"]
    framework.info.name = "successor"
    framework.subscribe()
    with pytest.raises(Conflict, match="has changed"):
        await act(scene, "TEARDOWN", seen, framework_id={"value": framework.id})
