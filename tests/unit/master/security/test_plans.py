"""What a caller learns about other tenants from a resource plan."""

from types import SimpleNamespace

import pytest

from master.api.operator.agent_client import AgentChannels, UsageRelay
from master.api.operator.log_proxy import LogRelay
from master.api.operator.master_info import TermInfo
from master.api.operator.service import OperatorService
from master.api.operator.visibility import Visibility
from master.api.runtime.shell import Shell
from master.console.cache import Cache
from master.console.pages import roles
from master.console.paging import Query
from mesos_py.policy import RolePolicy
from mesos_py.security.authorization.actions import Action
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.operator_pb2 import Call
from tests.kit.denials import caller_without
from tests.kit.master import plan_world
from tests.kit.master.plans import plan_text

pytestmark = pytest.mark.long

GROUP = '[[group]]\nname = "all"\nslot = "cpus:1"'
READ_PLAN = [Action.VIEW_ROLES, Action.GET_QUOTAS]


@pytest.fixture
async def planned():
    """Run `ads-task` in the role ads/sub on the only slot, under a plan that also names `shop`."""
    world = plan_world.new_world()
    agent = world.agent(resources="cpus:1;mem:64")
    world.core.set_policy("shop", RolePolicy(limit={"cpus": 5000}), world.clock.now())
    plan_world.apply(world, {"ads": "owned = 1", "shop": ""}, tables=GROUP)
    framework = plan_world.join(world, "ads/sub")
    framework.start("ads-task")
    agent.report("ads-task", pb.TASK_RUNNING, framework)
    shell, channels = Shell(world.core, world.clock), AgentChannels()
    service = OperatorService(
        shell, LogRelay(channels), UsageRelay(channels), {}, TermInfo(0, 0, 0)
    )
    yield SimpleNamespace(world=world, service=service, framework=framework)
    service.end()
    shell.stop()


async def status(planned, *actions, on=()):
    call = Call(type=Call.GET_PLAN_STATUS)
    return (await planned.service.answer(call, caller_without(*actions, on=on))).get_plan_status


@pytest.mark.parametrize("action", READ_PLAN)
async def test_plan_status_omits_a_hidden_consumer_its_warning_and_the_total(planned, action):
    whole = await status(planned)
    assert "role 'shop' has a role limit" in str(whole.warnings)
    assert whole.groups[0].HasField("total")
    part = await status(planned, action, on=["shop"])
    assert "shop" not in str(part)
    assert [each.path for each in part.groups[0].consumers] == ["ads"]
    assert not part.groups[0].HasField("total")


async def test_visible_consumer_omits_its_hidden_frameworks_and_subroles(planned):
    for word, action, target in (
        (planned.framework.id, Action.VIEW_FRAMEWORKS, "nobody"),
        ("ads/sub", Action.VIEW_ROLES, "ads/sub"),
    ):
        assert word in str(await status(planned))
        assert word not in str(await status(planned, action, on=[target]))


async def test_plan_status_omits_the_hosts_of_a_hidden_consumer(planned):
    planned.world.agent("till")
    consumers = {"ads": "borrow = true", "shop": 'owned_hosts = ["till", "gone"], lend = true'}
    plan_world.apply(planned.world, consumers, tables=GROUP)
    whole = await status(planned)
    assert [(each.name, list(each.hosts)) for each in whole.groups][1:] == [("all:shop", ["till"])]
    assert "gone" in str(whole.warnings)
    part = str(await status(planned, Action.VIEW_ROLES, on=["shop"]))
    assert [each for each in ("shop", "till", "gone") if each in part] == []


async def test_dry_run_lists_the_tasks_on_a_host_that_a_plan_gives_away(planned):
    planned.world.core.set_policy("shop", RolePolicy(), planned.world.clock.now())
    plan_world.need(plan_world.join(planned.world, "shop"), 1)
    planned.world.advance(1)
    text = plan_text({"ads": "", "shop": 'owned_hosts = { where = "cpus == 1" }'}, tables=GROUP)
    call = Call(type=Call.CHECK_PLAN, check_plan={"text": text, "dry_run": True})
    review = (await planned.service.answer(call, caller_without())).check_plan
    assert [each.task_id for each in review.victims] == ["ads-task"]
    assert {(each.group, each.consumer): each.after["slots"] for each in review.targets} == {
        ("all", "ads"): 0,
        ("all:shop", "ads"): 0,
        ("all:shop", "shop"): 1,
    }


async def test_dry_run_does_not_name_hidden_victims(planned):
    planned.world.core.set_policy("shop", RolePolicy(), planned.world.clock.now())
    plan_world.need(plan_world.join(planned.world, "shop"), 1)
    planned.world.advance(1)
    text = plan_text({"ads": "borrow = true", "shop": "owned = 1, lend = true"}, tables=GROUP)
    call = Call(type=Call.CHECK_PLAN, check_plan={"text": text, "dry_run": True})
    for withdrawn, name in (((), "ads-task"), ((Action.VIEW_TASKS,), "(hidden)")):
        review = (await planned.service.answer(call, caller_without(*withdrawn))).check_plan
        assert [each.task_id for each in review.victims] == [name]


async def test_console_does_not_serve_a_cached_plan_to_a_caller_without_get_quotas(
    planned, monkeypatch
):
    monkeypatch.setattr("master.console.cache.MIN_AGE_S", float("inf"))
    cache, pages = Cache(), []
    for caller in (caller_without(), caller_without(Action.GET_QUOTAS, on=["shop"])):
        pages.append(
            await roles.plan(Query("plan", {}, planned.service, Visibility(caller), cache))
        )
    await cache.close()
    assert ["shop" in str(each) for each in pages] == [True, False]
