"""The permission of each call of the agent's operator and executor APIs."""

import json
from unittest.mock import Mock

import pytest

from agent.api.access import calls
from agent.api.access.calls import authorize
from agent.api.access.executors import ExecutorAuth
from agent.executor_key import ExecutorSigner
from mesos_py.errors import Forbidden, NotFound
from mesos_py.security.authorization.actions import METRICS, Action
from mesos_py.v1.agent_operator_pb2 import Call
from tests.kit.denials import caller_without, deny
from tests.kit.http.raw_http import connected, request

pytestmark = pytest.mark.long

LAUNCH = (
    Action.LAUNCH_NESTED_CONTAINERS_UNDER_PARENT_WITH_USER,
    Action.LAUNCH_NESTED_CONTAINERS_AS_USER,
)
SESSION = (
    Action.LAUNCH_NESTED_CONTAINER_SESSIONS_UNDER_PARENT_WITH_USER,
    Action.LAUNCH_NESTED_CONTAINER_SESSIONS_AS_USER,
)
NEEDS = {
    "launch_nested_container": LAUNCH,
    "launch_container": LAUNCH,
    "launch_nested_container_session": SESSION,
    "wait_nested_container": [Action.WAIT_NESTED_CONTAINERS],
    "wait_container": [Action.WAIT_NESTED_CONTAINERS],
    "kill_nested_container": [Action.KILL_NESTED_CONTAINERS],
    "kill_container": [Action.KILL_NESTED_CONTAINERS],
    "remove_nested_container": [Action.REMOVE_NESTED_CONTAINERS],
    "remove_container": [Action.REMOVE_NESTED_CONTAINERS],
    "attach_container_input": [Action.ATTACH_CONTAINERS_INPUT],
    "attach_container_output": [Action.ATTACH_CONTAINERS_OUTPUT],
}


def call_on(name, container_id, **fields):
    return Call(type=name.upper(), **{name: {"container_id": container_id, **fields}})


@pytest.mark.parametrize("name", NEEDS)
async def test_container_call_needs_each_of_its_permissions_until_it_ends(agent, name):
    call = call_on(name, agent.container_id("inner"))
    for action in NEEDS[name]:
        denied = caller_without(action, on=["ann"])
        with pytest.raises(Forbidden, match=f"{action} on 'ann'"):
            authorize(denied, call, agent.nested)
        caller = caller_without(action, on=["bob"])
        authorize(caller, call, agent.nested)
        caller.policy.authorizer = denied.policy.authorizer
        with pytest.raises(Forbidden):
            caller.recheck()


async def test_hidden_container_looks_like_an_unknown_one(agent):
    caller = caller_without(Action.KILL_NESTED_CONTAINERS, Action.VIEW_CONTAINERS, on=["ann"])
    for root in (agent.root, "unknown"):
        call = call_on("kill_container", agent.container_id("inner", root=root))
        with pytest.raises(NotFound, match="cannot be found"):
            authorize(caller, call, agent.nested)


async def test_executor_may_manage_only_containers_of_its_user_below_its_own(agent):
    caller, _ = agent.logins.identify(agent.context("executor"))
    own = agent.container_id("inner", root=agent.executor_root)
    authorize(caller, call_on("launch_container", own), agent.nested)
    for call in (
        call_on("launch_container", own, command={"user": "root"}),
        call_on("kill_container", agent.container_id("inner")),
        call_on("kill_container", own.parent),
        Call(type=Call.GET_STATE),
    ):
        with pytest.raises(Forbidden, match="own nested containers only"):
            authorize(caller, call, agent.nested)


async def test_masters_token_allows_only_get_containers(agent):
    caller, _ = agent.logins.identify(agent.context("master"))
    authorize(caller, Call(type=Call.GET_CONTAINERS), agent.nested)
    with pytest.raises(Forbidden, match="the master's token"):
        authorize(caller, Call(type=Call.GET_STATE), agent.nested)


async def test_call_that_has_no_permission_assigned_is_denied(agent, monkeypatch):
    monkeypatch.setattr(calls, "_LOGIN_ONLY", calls._LOGIN_ONLY - {Call.GET_STATE})
    with pytest.raises(Forbidden, match="no permission is defined"):
        authorize(caller_without(), Call(type=Call.GET_STATE), agent.nested)


@pytest.mark.parametrize(
    ("kind", "fields", "action", "on"),
    [
        ("GET_FLAGS", {}, Action.VIEW_FLAGS, ()),
        ("GET_METRICS", {"get_metrics": {}}, Action.GET_ENDPOINTS, [METRICS]),
        (
            "SET_LOGGING_LEVEL",
            {"set_logging_level": {"level": 0, "duration": {"nanoseconds": 1}}},
            Action.SET_LOG_LEVEL,
            (),
        ),
        ("PRUNE_IMAGES", {}, Action.PRUNE_IMAGES, ()),
    ],
)
async def test_call_on_the_agent_needs_its_permission(agent, kind, fields, action, on):
    deny(agent.guard, action, on=on)
    assert (await agent.call(kind, **fields))[0] == 403
    assert agent.images is None
    deny(agent.guard)
    assert (await agent.call(kind, **fields))[0] == 200


async def test_streaming_call_is_authorized_before_its_container_is_looked_up(agent):
    fields = {"container_id": {"value": "inner", "parent": {"value": agent.root}}}
    assert (await agent.call("ATTACH_CONTAINER_OUTPUT", attach_container_output=fields))[0] == 404
    deny(agent.guard, Action.ATTACH_CONTAINERS_OUTPUT, on=["ann"])
    assert (await agent.call("ATTACH_CONTAINER_OUTPUT", attach_container_output=fields))[0] == 403


async def test_executor_token_does_not_act_for_another_executor(agent):
    auth = ExecutorAuth(agent.guard, ExecutorSigner(b"key"), required=True)
    auth.open(agent.state)
    auth.require(("F1", "live-executor"), agent.executor_token, "peer")
    with pytest.raises(Forbidden, match="own executor only"):
        auth.require(("F1", "live-task"), agent.executor_token, "peer")


async def test_other_sites_cannot_call_the_operator_api_through_a_browser(agent):
    headers = {"Content-Type": "application/json", "Sec-Fetch-Site": "cross-site"}
    body = json.dumps({"type": "GET_HEALTH"}).encode()
    assert (await agent.ask("POST", "/api/v1", headers, body))[0] == 403
    assert (await agent.call("GET_HEALTH"))[0] == 200


@pytest.mark.parametrize("path", ["/api/v1", "/api/v1/executor"])
async def test_api_without_logins_refuses_a_browser_with_a_foreign_host_name(agent, path):
    agent.http.executors.open(Mock())
    for host, status in ((b"localhost", 405), (b"other.example", 403)):
        sent = request("GET", path, {"Accept-Language": "en"})
        async with connected(agent.http.port) as client:
            await client.send(sent.replace(b"Host: test", b"Host: " + host))
            assert (await client.head()).status == status
