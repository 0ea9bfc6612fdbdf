"""The console hides each button whose permission the caller lacks."""

import json

import pytest

from mesos_py.security.authorization.actions import Action
from mesos_py.v1.operator_pb2 import Call
from tests.kit.denials import deny

POLICY = (Action.UPDATE_QUOTAS, Action.UPDATE_WEIGHTS)


async def page(scene, name):
    return json.loads((await scene.get(f"/ui/api/{name}"))[1])


@pytest.mark.parametrize(
    ("actions", "hidden"),
    [
        ([Action.DEACTIVATE_AGENTS], {"deactivate"}),
        ([Action.VIEW_ROLES], {"check_plan"}),
        ([Action.GET_QUOTAS], {"check_plan"}),
        *(([each], {"apply_plan"}) for each in POLICY),
        (POLICY, {"add_policy", "apply_plan"}),
    ],
)
async def test_session_withholds_only_the_buttons_of_a_denied_action(scene, actions, hidden):
    deny(scene.guard, *actions)
    assert {k for k, may in (await page(scene, "session"))["may"].items() if not may} == hidden


@pytest.mark.parametrize(
    ("action", "is_active", "hidden"),
    [
        (Action.DEACTIVATE_AGENTS, True, {"deactivate", "drain"}),
        (Action.DRAIN_AGENTS, True, {"drain"}),
        (Action.REACTIVATE_AGENTS, False, {"reactivate"}),
    ],
)
async def test_agent_page_withholds_the_buttons_of_a_denied_action(
    scene, action, is_active, hidden
):
    if not is_active:
        change = {"agent_id": {"value": scene.agent.id}}
        await scene.operator.answer(Call(type=Call.DEACTIVATE_AGENT, deactivate_agent=change))
    before = set((await page(scene, f"agent?id={scene.agent.id}"))["actions"])
    deny(scene.guard, action)
    assert before - set((await page(scene, f"agent?id={scene.agent.id}"))["actions"]) == hidden


@pytest.mark.parametrize("name", ["framework?id={}", "task?framework={}&id=live-task"])
async def test_changing_work_needs_the_permission_to_tear_it_down(scene, name):
    assert (await page(scene, name.format(scene.framework.id)))["actions"]
    deny(scene.guard, Action.TEARDOWN_FRAMEWORKS)
    assert not (await page(scene, name.format(scene.framework.id)))["actions"]


@pytest.mark.parametrize("actions", [POLICY[:1], POLICY[1:], POLICY])
async def test_changing_a_role_needs_one_of_two_permissions(scene, actions):
    deny(scene.guard, *actions)
    assert {e["may_change"] for e in (await page(scene, "roles"))["rows"]} == {actions != POLICY}
