"""Checks that the daemons share: launches, open requests, tokens and the metrics port."""

import asyncio

import pytest

from mesos_py.errors import Forbidden
from mesos_py.http import access
from mesos_py.http.server import HttpServer, Routes, text
from mesos_py.security.authenticator import Authenticator
from mesos_py.security.authorization.actions import METRICS, Action
from mesos_py.security.authorization.launches import authorize_task
from mesos_py.security.caller import Login
from mesos_py.security.guard import Guard
from mesos_py.security.tokens import TokenEntry
from mesos_py.telemetry.prometheus import MetricsServer
from mesos_py.v1 import types_pb2 as pb
from tests.kit.denials import caller_without, deny
from tests.kit.http.raw_http import connected

AS_ANN, AS_ROOT = {"user": "ann"}, {"user": "root"}


@pytest.mark.parametrize(
    ("fields", "framework_user"),
    [
        ({"command": AS_ANN, "executor": {"command": AS_ROOT}}, "ann"),
        ({"executor": {"type": "DEFAULT", "command": AS_ANN}}, "root"),
        ({"health_check": {"command": AS_ROOT}}, "ann"),
        ({"check": {"command": {"command": AS_ROOT}}}, "ann"),
    ],
)
def test_each_process_of_a_task_needs_run_tasks_for_its_own_user(fields, framework_user):
    task = pb.TaskInfo(**fields)
    authorize_task(caller_without(Action.RUN_TASKS, on=["bob"]), task, framework_user)
    with pytest.raises(Forbidden, match="run_tasks on 'root'"):
        authorize_task(caller_without(Action.RUN_TASKS, on=["root"]), task, framework_user)


def test_login_ends_when_its_token_is_given_to_another_principal():
    authenticator = Authenticator({}, {b"digest": TokenEntry("ann", float("inf"))})
    assert authenticator.why_invalid(Login("ann", "token", b"digest"), 0) is None
    assert authenticator.why_invalid(Login("bob", "token", b"digest"), 0)


async def test_request_in_progress_is_cut_off_when_its_routes_permission_is_withdrawn():
    guard, routes = Guard(), Routes()

    async def answer(_):
        deny(guard, Action.VIEW_FLAGS)
        return text(200, "flags")

    routes.add("/flags", answer, access=access.FLAGS)
    server = HttpServer(routes, guard=guard)
    try:
        async with connected(await server.start("127.0.0.1", 0)) as client:
            with pytest.raises((ConnectionError, asyncio.IncompleteReadError)):
                await client.ask("GET", "/flags")
    finally:
        await server.close()


@pytest.mark.parametrize("create", [MetricsServer, MetricsServer.per_caller])
async def test_metrics_port_needs_get_endpoints(create):
    async def render(*_):
        return b"up 1\n"

    server = create(render, guard := Guard())
    try:
        async with connected(await server.start("127.0.0.1", 0)) as client:
            assert (await client.ask("GET", "/metrics"))[0].status == 200
            deny(guard, Action.GET_ENDPOINTS, on=[METRICS])
            assert (await client.ask("GET", "/metrics"))[0].status == 403
    finally:
        await server.close()
