"""Each view permission removes its objects, and only those, from each of the master's listings."""

import json
from unittest.mock import AsyncMock, Mock

import pytest

from master.api.metrics.exporter import MasterMetrics
from master.api.metrics.jobs import JobMetrics
from master.api.operator.agent_client import UsageRelay
from master.api.operator.visibility import Visibility
from master.core.state.records import Device
from mesos_py.security.authorization.actions import Action
from mesos_py.v1 import agent_operator_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Call, Event
from tests.kit.denials import caller_without, check_filtering, deny
from tests.kit.http.raw_http import connected, request
from tests.kit.master.http_app import JSON
from tests.kit.master.operators import Operator, window

pytestmark = pytest.mark.long

FRAMEWORK = (Action.VIEW_FRAMEWORKS,)
EXECUTOR = (*FRAMEWORK, Action.VIEW_EXECUTORS)
TASK = (*FRAMEWORK, Action.VIEW_TASKS)
ROLE = (Action.VIEW_ROLES,)

FRAMEWORKS = {"live-framework": FRAMEWORK, "ended-framework": FRAMEWORK}
TASKS = {"live-task": TASK, "done-task": TASK, "ended-task": TASK}
ROLES = {"secret-role": ROLE}


@pytest.mark.parametrize(
    ("kind", "needs"),
    [
        ("GET_FRAMEWORKS", FRAMEWORKS),
        ("GET_EXECUTORS", {"live-executor": EXECUTOR}),
        ("GET_TASKS", TASKS),
        ("GET_AGENTS", ROLES),
        ("GET_QUOTA", {"secret-role": [Action.GET_QUOTAS]}),
    ],
)
async def test_operator_call_omits_what_the_caller_may_not_view(scene, kind, needs):
    await check_filtering(scene.guard, lambda: scene.call(kind), needs)


@pytest.mark.parametrize(
    ("path", "needs"),
    [
        ("/state", FRAMEWORKS | TASKS | {'"flags"': [Action.VIEW_FLAGS]}),
        ("/slaves", {'"role":"secret-role","type":"STATIC"': ROLE, '"secret-role":': ROLE}),
        ("/ui/api/frameworks?state=all", FRAMEWORKS),
        ("/ui/api/framework?id={framework}", {"live-framework": FRAMEWORK}),
        ("/ui/api/tasks", TASKS),
        ("/ui/api/task?framework={framework}&id=live-task", {"RUNNING": TASK}),
        ("/ui/api/agent?id={agent}", ROLES),
        ("/ui/api/reservations", {"secret-role": ROLE, "live-framework": (*ROLE, *FRAMEWORK)}),
        ("/ui/api/roles", {"secret-role": ROLE, '"mem":77': (*ROLE, Action.GET_QUOTAS)}),
        ("/ui/api/overview", {'"frameworks":1,"offers"': FRAMEWORK}),
    ],
)
async def test_page_omits_what_the_caller_may_not_view(scene, path, needs):
    async def fetch():
        url = path.format(framework=scene.framework.id, agent=scene.agent.id)
        return (await scene.get(url))[1].replace(" ", "")

    await check_filtering(scene.guard, fetch, needs)


async def test_role_lists_only_its_visible_frameworks(scene):
    needs = {scene.framework.id: (*ROLE, *FRAMEWORK)}
    await check_filtering(scene.guard, lambda: scene.call("GET_ROLES"), needs)


async def test_agent_reports_the_resources_of_hidden_roles_as_held_by_others(scene):
    for withdrawn in ((), ROLE):
        (agent,) = (await scene.operator.snapshots.agents(_view(*withdrawn))).get_agents.agents
        assert bool(agent.allocated_to_others) == bool(agent.offered_to_others) == bool(withdrawn)


def _view(*withdrawn):
    return Visibility(caller_without(*withdrawn))


async def test_unreachable_task_is_listed_only_with_view_tasks(scene):
    scene.agent.disconnect()
    scene.world.advance(1000)
    assert "live-task" in scene.cluster.frameworks[scene.framework.id].unreachable_tasks
    await check_filtering(scene.guard, lambda: scene.get("/tasks"), {"live-task": TASK})


async def test_operation_is_listed_only_if_its_framework_and_role_are_visible(scene):
    scene.reserve()
    needs = {"live-operation": (*FRAMEWORK, *ROLE)}
    await check_filtering(scene.guard, lambda: scene.call("GET_OPERATIONS"), needs)


async def test_event_stream_starts_with_only_the_visible_state(scene):
    async def first_event():
        async with connected(scene.master.server.port) as client:
            await client.send(request("POST", "/api/v1", JSON, b'{"type":"SUBSCRIBE"}'))
            await client.head()
            return await client.chunk()

    await check_filtering(scene.guard, first_event, FRAMEWORKS | TASKS)


async def test_waiting_framework_is_shown_only_with_view_frameworks(scene):
    scene.framework.decline(scene.offer, refuse_s=1000)
    scene.agent.disconnect()
    waiting = scene.world.framework("waiting-framework", role="secret-role")
    need = pb.Request(resources=scene.world.task("t", cpus=99).resources, count=1)
    waiting.call(type=Call.REQUEST, request={"requests": [need]})
    needs = {"waiting-framework": FRAMEWORK}
    await check_filtering(scene.guard, lambda: scene.get("/ui/api/waiting"), needs)

    async def role_is_waiting():
        _, text = await scene.get("/ui/api/roles")
        return ["waits" for each in json.loads(text)["rows"] if each["waiting"] is not None]

    await check_filtering(scene.guard, role_is_waiting, {"waits": (*ROLE, *FRAMEWORK)})


async def test_device_shows_only_visible_tasks(scene):
    status = pb.ContainerStatus(devices=["vendor.com/gpu=0"])
    scene.agent.report("live-task", pb.TASK_RUNNING, scene.framework, container_status=status)
    device = Device("gpus", "vendor.com/gpu=0", "", assigned=True, withheld=False)
    scene.cluster.agents[scene.agent.id].devices = (device,)
    url = f"/ui/api/agent?id={scene.agent.id}"
    await check_filtering(scene.guard, lambda: scene.get(url), {"live-task": TASK})


async def test_maintenance_is_shown_only_with_its_permissions(scene):
    Operator(scene.world).schedule(window("north"))
    scene.world.settle()
    (event,) = (each for each in scene.framework.take() if each.type == Event.INVERSE_OFFERS)
    answer = {"inverse_offer_ids": [each.id for each in event.inverse_offers.inverse_offers]}
    scene.framework.call(type=Call.DECLINE_INVERSE_OFFERS, decline_inverse_offers=answer)
    needs = {scene.framework.id: FRAMEWORK, "north": ()}
    await check_filtering(scene.guard, lambda: scene.call("GET_MAINTENANCE_STATUS"), needs)
    for action, word, fetch in (
        (Action.GET_MAINTENANCE_STATUSES, "north", lambda: scene.call("GET_MAINTENANCE_STATUS")),
        (Action.GET_MAINTENANCE_SCHEDULES, "north", lambda: scene.call("GET_MAINTENANCE_SCHEDULE")),
    ):
        assert word in (await fetch())[1]
        deny(scene.guard, action)
        assert word not in (await fetch())[1]
    assert "schedule" not in (await scene.get(f"/ui/api/agent?id={scene.agent.id}"))[1]


async def test_usage_omits_hidden_containers_and_reservations(scene, monkeypatch):
    found = agent_operator_pb2.Response.GetContainers()
    found.containers.add(
        framework_id={"value": scene.framework.id}, executor_id={"value": "live-task"}
    )
    monkeypatch.setattr(UsageRelay, "_query", AsyncMock(return_value=found))
    needs = {"live-task": [Action.VIEW_CONTAINERS], "secret-role": ROLE}
    await check_filtering(scene.guard, lambda: scene.call("GET_USAGE"), needs)
    one = {"framework_id": {"value": scene.framework.id}}
    deny(scene.guard, Action.VIEW_CONTAINERS)
    assert (await scene.call("GET_USAGE", **one))[0] == 200
    deny(scene.guard, Action.VIEW_CONTAINERS, Action.VIEW_FRAMEWORKS)
    assert (await scene.call("GET_USAGE", **one))[0] == 404


@pytest.mark.parametrize(
    ("withdrawn", "is_shown"),
    [
        (FRAMEWORK, True),
        ((Action.VIEW_CONTAINERS,), True),
        ((Action.VIEW_CONTAINERS, *FRAMEWORK), False),
    ],
)
async def test_framework_metrics_need_view_frameworks_or_a_monitoring_identity(
    scene, withdrawn, is_shown
):
    deny(scene.guard, *withdrawn)
    assert (scene.framework.id in (await scene.get("/metrics/snapshot"))[1]) == is_shown
    election = Mock(shell=scene.master.shell, registrar=None, elections=1, doubts=0, epoch=1)
    families = MasterMetrics(election).families(caller_without(*withdrawn))
    assert (scene.framework.id in str(families)) == is_shown


async def test_cached_metrics_of_a_monitoring_identity_are_not_served_to_others(scene, monkeypatch):
    for withdrawn, is_shown in (((), True), ((Action.VIEW_CONTAINERS,), False)):
        caller = caller_without(*FRAMEWORK, *withdrawn)
        monkeypatch.setattr(scene.guard, "caller", lambda *_, caller=caller: caller)
        assert (scene.framework.id in (await scene.get("/metrics/snapshot"))[1]) == is_shown


@pytest.mark.parametrize("action", [None, *TASK])
async def test_job_metrics_need_view_frameworks_and_view_tasks(action):
    job = {"name": "web", "type": "system", "role": "shop", "user": "ann", "state": "running"}
    job |= {"waiting": 0, "failures": 0, "instances": 1, "ready": 1, "update": None}
    listing = {"jobs": [job], "orphans": [], "storage": {"bytes": 1, "limit": 9}}
    metrics = JobMetrics()
    await metrics.refresh(Mock(restarts=0, request=AsyncMock(return_value=listing)))
    caller = caller_without(Action.VIEW_CONTAINERS, *filter(None, [action]))
    assert ("'web'" in str(metrics.families(caller))) == (action is None)


@pytest.mark.parametrize("action", [*EXECUTOR, *ROLE, Action.VIEW_FLAGS, Action.GET_QUOTAS])
def test_caller_who_lacks_a_view_permission_shares_no_cached_reply_with_others(action):
    assert _view(action).key != _view().key
