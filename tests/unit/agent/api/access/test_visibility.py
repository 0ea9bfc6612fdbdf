"""Each view permission removes its objects, and only those, from each of the agent's listings."""

import pytest

from agent.api.access.visibility import Visibility
from agent.api.http.waiting import waiting_server
from mesos_py.resources import Resources
from mesos_py.security.authorization.actions import METRICS, Action
from mesos_py.telemetry.metrics import Metrics
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.nested import WANTED
from tests.kit.denials import caller_without, check_filtering, deny
from tests.kit.http.raw_http import connected

pytestmark = pytest.mark.long

FRAMEWORK = (Action.VIEW_FRAMEWORKS,)
EXECUTOR = (*FRAMEWORK, Action.VIEW_EXECUTORS)
TASK = (*FRAMEWORK, Action.VIEW_TASKS)
CONTAINER = (Action.VIEW_CONTAINERS,)
ROLE = (Action.VIEW_ROLES,)

FRAMEWORKS = {"live-framework": FRAMEWORK, "ended-framework": FRAMEWORK}
EXECUTORS = {'"./executor"': EXECUTOR, '"source":"ended-task"': EXECUTOR}
TASKS = {'"queued-task"': TASK, "TASK_FINISHED": TASK}


@pytest.mark.parametrize(
    ("kind", "needs"),
    [
        ("GET_FRAMEWORKS", FRAMEWORKS),
        ("GET_EXECUTORS", EXECUTORS),
        ("GET_TASKS", TASKS),
        ("GET_STATE", FRAMEWORKS | EXECUTORS | TASKS),
        ("GET_CONTAINERS", {"live-executor": CONTAINER}),
        ("GET_AGENT", {"secret-role": ROLE}),
    ],
)
async def test_operator_call_omits_what_the_caller_may_not_view(agent, kind, needs):
    await check_filtering(agent.guard, lambda: agent.call(kind), needs)


@pytest.mark.parametrize(
    ("path", "needs"),
    [
        ("/state", FRAMEWORKS | {"live-executor": EXECUTOR, "secret-role": ROLE}),
        ("/state", dict.fromkeys(TASKS, (*EXECUTOR, *TASK)) | {"secret-flag": [Action.VIEW_FLAGS]}),
        ("/containers", {"live-executor": CONTAINER}),
        ("/monitor/statistics", {"live-executor": CONTAINER}),
        ("/metrics", {"live-executor": CONTAINER}),
        ("/files/debug", {"live-executor": EXECUTOR}),
    ],
)
async def test_page_omits_what_the_caller_may_not_view(agent, path, needs):
    await check_filtering(agent.guard, lambda: agent.get(path), needs)


async def test_nested_containers_are_listed_only_with_view_containers(agent):
    await agent.nested.launch(agent.container_id("inner"), WANTED, None)

    def fetch():
        return agent.call("GET_CONTAINERS", get_containers={"show_nested": True})

    await check_filtering(agent.guard, fetch, {"inner": CONTAINER})


async def test_operation_is_listed_only_if_its_framework_and_role_are_visible(agent):
    operation = pb.Operation(framework_id={"value": "F1"}, info={"id": {"value": "secret-op"}})
    operation.info.reserve.resources.extend(Resources.parse_reserved("cpus(ads):1").to_proto())
    agent.state.operations = [operation]
    needs = {"secret-op": (*FRAMEWORK, *ROLE)}
    await check_filtering(agent.guard, lambda: agent.call("GET_OPERATIONS"), needs)
    operation.framework_id.value = "forgotten"
    view = Visibility(caller_without(Action.VIEW_FRAMEWORKS, on=["bob"]))
    assert not view.operation(agent.state, operation)


@pytest.mark.parametrize(
    ("path", "action", "target"),
    [
        ("/flags", Action.VIEW_FLAGS, None),
        ("/metrics", Action.GET_ENDPOINTS, METRICS),
        *(
            (path, Action.GET_ENDPOINTS, path)
            for path in (METRICS, "/containers", "/monitor/statistics", "/files/debug")
        ),
        ("/logging/toggle", Action.GET_ENDPOINTS, "/logging/toggle"),
    ],
)
async def test_route_needs_its_permission(agent, path, action, target):
    assert (await agent.get(path))[0] == 200
    deny(agent.guard, action, on=[target] if target else ())
    assert (await agent.get(path))[0] == 403


async def test_metrics_of_an_agent_that_waits_to_start_need_get_endpoints(agent):
    server = waiting_server("a reason", Metrics(), agent.guard)
    try:
        async with connected(await server.start("127.0.0.1", 0)) as client:
            assert (await client.ask("GET", "/metrics"))[0].status == 200
            deny(agent.guard, Action.GET_ENDPOINTS, on=[METRICS])
            assert (await client.ask("GET", "/metrics"))[0].status == 403
    finally:
        await server.close()
