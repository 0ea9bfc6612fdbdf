"""Who may see and change advance reservations, and who sees the past usage of which user."""

from unittest.mock import AsyncMock

import pytest

from master.core.state.past_usage import UsageMeans
from mesos_py.errors import Conflict, Forbidden, NotFound
from mesos_py.policy import RolePolicy
from mesos_py.security.authorization.actions import Action
from mesos_py.v1 import history_pb2
from mesos_py.v1.operator_pb2 import Call
from tests.kit.denials import caller_without
from tests.kit.master.calendar import book, reservation
from tests.kit.master.operator_service import Scene
from tests.kit.master.plans import GROUP, plan_text


@pytest.fixture
async def master():
    """Return a master on whose agent "a" a task and an executor of role "web" run."""
    made = Scene()
    made.world.agent("a")
    framework = made.world.framework(role="web")
    framework.launch(
        framework.offers()[0], made.world.custom_task("secret-task", "secret-executor")
    )
    yield made
    await made.channels.close()
    made.shell.stop()


def create(master, caller, **fields):
    request = {"reservation": reservation(master.world.clock.wall_s, hosts=["a"], **fields)}
    call = Call(type=Call.CREATE_ADVANCE_RESERVATION, create_advance_reservation=request)
    return master.service.answer(call, caller)


async def listed(master, caller):
    return str(await master.service.answer(Call(type=Call.GET_ADVANCE_RESERVATIONS), caller))


async def test_reservation_is_listed_only_with_its_role(master):
    book(master.world, hosts=["a"], force=True)
    assert "demo" in await listed(master, caller_without(Action.VIEW_ROLES, on=["web"]))
    assert "demo" not in await listed(master, caller_without(Action.VIEW_ROLES, on=["ml"]))


async def test_plan_review_warns_about_a_reservation_that_it_makes_short(master):
    book(master.world, hosts=["a"], force=True)
    text = plan_text({"web": 'owned_hosts = ["a"]', "ml": ""}, tables=GROUP)
    found = await master.ask(Call.CHECK_PLAN, check_plan={"text": text})
    [warning] = [each.message for each in found.check_plan.problems if each.code == "W13"]
    assert "advance reservation 'demo' would be short" in warning


@pytest.mark.parametrize(
    ("denied", "expected"),
    [
        ((), [True, True]),
        ((Action.VIEW_TASKS,), [False, True]),
        ((Action.VIEW_EXECUTORS,), [True, False]),
        ((Action.VIEW_FRAMEWORKS,), [False, False]),
    ],
)
async def test_obstacles_are_counted_but_named_only_if_visible(master, denied, expected):
    caller = caller_without(*denied)
    with pytest.raises(Conflict, match="2 tasks of other roles") as caught:
        await create(master, caller)
    book(master.world, hosts=["a"], force=True)
    for text in (caught.value.message, await listed(master, caller)):
        assert ["secret-task" in text, "secret-executor" in text] == expected


@pytest.mark.parametrize("is_hidden", [True, False])
async def test_errors_and_problems_name_only_visible_roles(master, is_hidden):
    book(master.world, hosts=["a"], force=True)
    policy = RolePolicy(agents=frozenset("a"))
    master.world.core.set_policy("web", policy, master.world.clock.now())
    caller = caller_without(Action.VIEW_ROLES, on=["web" if is_hidden else "db"])
    with pytest.raises(Conflict, match="is dedicated to role") as caught:
        await create(master, caller, name="second")
    for text in (caught.value.message, await listed(master, caller)):
        assert ("web" not in text) == is_hidden


async def test_deleting_needs_update_quotas_and_does_not_reveal_hidden_names(master):
    book(master.world, hosts=["a"], force=True)
    call = Call(type=Call.DELETE_ADVANCE_RESERVATION, delete_advance_reservation={"name": "demo"})
    with pytest.raises(Forbidden):
        await master.service.answer(call, caller_without(Action.UPDATE_QUOTAS, on=["ml"]))
    with pytest.raises(NotFound):
        await master.service.answer(call, caller_without(Action.UPDATE_QUOTAS, Action.VIEW_ROLES))
    await master.service.answer(call, caller_without(Action.UPDATE_QUOTAS, on=["web"]))
    assert not master.world.cluster.calendar


async def test_past_usage_names_only_visible_users(master, monkeypatch):
    c = master.world.cluster
    c.past_usage = UsageMeans(60.0)
    c.past_usage.published = {("ml/a", "ann"): {"cpus": 3000}, ("ml/a", "bob"): {"cpus": 1000}}
    caller = caller_without(Action.VIEW_FRAMEWORKS, on=["bob"])
    roles = (await master.service.answer(Call(type=Call.GET_ROLES), caller)).get_roles.roles
    past = {each.name: each.past_usage for each in roles}
    assert [past[name].resources[0].scalar.value for name in ("ml", "ml/a")] == [4, 4]
    assert [each.name for each in past["ml/a"].users] == ["ann"]
    report = history_pb2.Usage(rows=[{"name": "ml/a"}])
    monkeypatch.setattr(master.service.queries._history, "usage", AsyncMock(return_value=report))
    call = Call(type=Call.GET_USAGE_REPORT, get_usage_report={"by": "role"})
    report = (await master.service.answer(call, caller)).get_usage_report
    assert report.rows[0].past_usage[0].scalar.value == 3


async def test_past_usage_of_an_accounts_principal_goes_to_the_accounts_row(master, monkeypatch):
    c = master.world.cluster
    c.past_usage = UsageMeans(60.0)
    c.past_usage.published = {("ml/a", "@ann"): {"cpus": 3000}}
    report = history_pb2.Usage(rows=[{"name": "ann"}])
    monkeypatch.setattr(master.service.queries._history, "usage", AsyncMock(return_value=report))
    call = Call(type=Call.GET_USAGE_REPORT, get_usage_report={"by": "user"})
    report = (await master.service.answer(call, caller_without())).get_usage_report
    assert report.rows[0].past_usage[0].scalar.value == 3
