"""The console hides each button whose permission the caller lacks."""

import json

import pytest

from mesos_py.security.authorization.actions import Action
from tests.kit.denials import deny

POLICY = (Action.UPDATE_QUOTAS, Action.UPDATE_WEIGHTS)


async def page(scene, name):
    return json.loads((await scene.get(f"/ui/api/{name}"))[1])


@pytest.mark.parametrize(
    ("actions", "hidden"),
    [
        ([Action.DEACTIVATE_AGENTS], {"deactivate", "drain"}),
        ([Action.REACTIVATE_AGENTS], {"reactivate"}),
        ([Action.DRAIN_AGENTS], {"drain"}),
        ([Action.VIEW_ROLES], {"check_plan"}),
        ([Action.GET_QUOTAS], {"check_plan"}),
        *(([each], {"apply_plan"}) for each in POLICY),
        (POLICY, {"add_policy", "apply_plan"}),
    ],
)
async def test_session_withholds_only_the_buttons_of_a_denied_action(scene, actions, hidden):
    deny(scene.guard, *actions)
    assert {k for k, may in (await page(scene, "session"))["may"].items() if not may} == hidden


@pytest.mark.parametrize("name", ["framework?id={}", "task?framework={}&id=live-task"])
async def test_changing_work_needs_the_permission_to_tear_it_down(scene, name):
    assert (await page(scene, name.format(scene.framework.id)))["actions"]
    deny(scene.guard, Action.TEARDOWN_FRAMEWORKS)
    assert not (await page(scene, name.format(scene.framework.id)))["actions"]


@pytest.mark.parametrize("actions", [POLICY[:1], POLICY[1:], POLICY])
async def test_changing_a_role_needs_one_of_two_permissions(scene, actions):
    deny(scene.guard, *actions)
    assert {e["may_change"] for e in (await page(scene, "roles"))["rows"]} == {actions != POLICY}
