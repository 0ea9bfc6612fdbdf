"""Listings, event streams and log access under ACLs."""

import pytest

from master.api.operator.agent_client import AgentChannels, UsageRelay
from master.api.operator.events import Subscriber
from master.api.operator.log_proxy import LogRelay, readable_users
from master.api.operator.master_info import TermInfo
from master.api.operator.service import OperatorService
from master.api.operator.visibility import Visibility
from master.api.runtime.shell import Shell
from master.api.v0.pages import MasterSummary, Pages, TaskQuery
from mesos_py.errors import Forbidden, NotFound
from mesos_py.http.jsonpb import as_object
from mesos_py.model.task_states import TASK_RUNNING
from mesos_py.security.authorization.actions import Action
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import scheduler_pb2 as sched
from tests.kit.master.secured import SecuredWorld

Call = op.Call
RESOURCES = "cpus:4;mem:4096;cpus(hidden-role):1"


@pytest.fixture
async def service():
    world = SecuredWorld()
    shell, channels = Shell(world.core, world.clock), AgentChannels()
    made = OperatorService(shell, LogRelay(channels), UsageRelay(channels), {}, TermInfo(0, 0, 0))
    made.world = world
    yield made
    made.end()
    shell.stop()


def populate(world):
    """Run tasks whose names say whether `ann` may see them, and return the visible framework."""
    agent = world.login("admin").agent(resources=RESOURCES)
    for name, user in (("hidden-framework", "root"), ("shown-framework", "nobody")):
        framework = world.framework(name)
        world.cluster.frameworks[framework.id].info.user = user
        prefix = name.partition("-")[0]
        tasks = [
            world.task(f"{prefix}-task"),
            world.custom_task(f"hidden-{user}", "hidden-e", own=""),
        ]
        tasks[0].command.user, tasks[1].executor.command.user = "nobody", "root"
        framework.launch(framework.offers()[0], *tasks)
        for task in tasks:
            agent.report(task.name, TASK_RUNNING, framework)
        framework.call(type=sched.Call.SUPPRESS)
    world.core.set_weight("hidden-role", 2, world.clock.now())
    return framework


@pytest.mark.parametrize("name", ["GET_STATE", "GET_ROLES", "GET_WEIGHTS", "EXPLAIN"])
async def test_operator_listings_omit_objects_hidden_by_acls(service, name):
    populate(service.world)
    call = Call(type=name)
    assert "hidden-" in str(await service.answer(call, service.world.caller("admin")))
    text = str(await service.answer(call, service.world.caller("ann")))
    assert "hidden-" not in text
    assert ("shown-framework" in text) == (name in ("GET_STATE", "EXPLAIN"))
    assert ("shown-task" in text) == (name == "GET_STATE")


@pytest.mark.parametrize(
    "name", ["state", "state_summary", "slaves", "frameworks", "tasks", "roles"]
)
async def test_v0_pages_omit_objects_hidden_by_acls(service, name):
    world = service.world
    populate(world)
    about = MasterSummary("1", "m", "h", "127.0.0.1", 1, 0, 0, flags={"hidden-flag": "x"})

    async def render(principal):
        view = Visibility(world.caller(principal))
        page = getattr(Pages(lambda: world.cluster, lambda: about, as_object, view=view), name)
        return await (page(TaskQuery()) if name == "tasks" else page())

    assert b"hidden-" in await render("admin")
    text = await render("ann")
    assert b"hidden-" not in text
    assert (b"shown-" in text) == (name not in ("slaves", "roles"))


async def test_events_are_filtered_by_each_subscribers_permissions(service):
    subscribers = {}
    for principal in ("admin", "ann"):
        caller = service.world.caller(principal)
        subscriber = subscribers[principal] = Subscriber(lambda e: str(e).encode(), print, caller)
        service.events.join(subscriber)
        subscriber.begin()
    populate(service.world)
    service.events.flush()
    admin, ann = (b"".join(each.queue.take(100, 2**20)) for each in subscribers.values())
    assert [text.count(b"type: TASK_") for text in (admin, ann)] == [8, 2]
    assert b"AGENT_ADDED" in ann
    assert b"hidden-" not in ann


def test_response_cache_key_differs_by_caller_and_changes_with_acls(service):
    world = service.world
    keys = [Visibility(world.caller(name)).key for name in ("admin", "ann", "ann", "bob")]
    assert len(set(keys)) == 3
    world.deny_all(Action.VIEW_TASKS)
    assert Visibility(world.caller("ann")).key not in keys


async def test_hidden_tasks_cannot_be_explained_or_killed(service):
    framework, ann = populate(service.world), service.world.caller("ann")
    explain, kill = Call(type=Call.EXPLAIN), Call(type=Call.KILL_TASK)
    explain.explain.task_id.value, kill.kill_task.task_id.value = "hidden-nobody", "hidden-task"
    for call in (explain, kill):
        with pytest.raises(NotFound):
            await service.answer(call, ann)
    kill.kill_task.framework_id.value, kill.kill_task.task_id.value = framework.id, "shown-task"
    with pytest.raises(Forbidden, match="teardown_frameworks on 'admin'"):
        await service.answer(kill, ann)


def test_task_log_access_is_limited_by_the_callers_acls(service):
    world = service.world
    framework = populate(world)

    def users(principal, *task_ids):
        return readable_users(world.cluster, world.caller(principal), framework.id, task_ids)

    assert users("admin", "hidden-nobody") == []
    assert users("ann", "shown-task", "forgotten") == ["nobody"]
    with pytest.raises(Forbidden, match=r"access_sandboxes \(rule"):
        users("ann", "hidden-nobody")
    with pytest.raises(NotFound, match="framework"):
        users("bob", "forgotten")


async def test_principal_that_exceeds_the_event_subscriber_limit_loses_its_own_streams_first(
    service, monkeypatch
):
    monkeypatch.setattr("master.api.operator.events.MAX_SUBSCRIBERS", 3)
    names = ["admin", "ann", "ann", "ann", "ann", "bob"]
    subscribers = [Subscriber(bytes, print, service.world.caller(name)) for name in names]
    for each in subscribers:
        service.events.join(each)
    assert [n for n, each in enumerate(subscribers) if each.queue.closed is None] == [0, 4, 5]
