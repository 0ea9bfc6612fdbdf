"""Every route, call type and RPC of a secure agent, tried by every kind of caller.

The endpoints are enumerated from the agent and its protocol files, so a new one fails these tests
until it has an entry in a table.
"""

from __future__ import annotations

import contextlib
import importlib
import itertools
import json
import pkgutil
import subprocess
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import grpc
import pytest

import mesos_py.v1
from mesos_py.base.address import Address
from mesos_py.cli.commands.tasks.exec_session import Asked, Input, talking
from mesos_py.errors import Refused, Unauthenticated, Unavailable
from mesos_py.http.recordio import framed
from mesos_py.security import tokens
from mesos_py.security.authorization import grants
from mesos_py.security.identity import Identity
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2, executor_pb2
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_operator_pb2 import Call
from mesos_py.v1.connectivity_pb2 import Attempts, ListenRequest
from mesos_py.v1.executor_pb2_grpc import ExecutorServiceStub
from mesos_py.v1.history_pb2 import AgentQuery
from mesos_py.v1.inspection_pb2 import AccountQuery, InspectRequest
from mesos_py.v1.transfer_pb2 import InputRequest
from tests.kit.agent.secure import (
    container_of,
    environment_of,
    framework_of,
    reachable_directory,
    run_executor,
    stop_offers,
)
from tests.kit.cluster import LOOPBACK, PLENTY, Daemon
from tests.kit.framework import Framework
from tests.kit.local import LIMIT_S, environment
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("root")

Code = grpc.StatusCode
PROTOBUF = "application/x-protobuf"
TOKEN = "MESOS_EXECUTOR_AUTHENTICATION_TOKEN"
_numbers = itertools.count()

# Statuses for anonymous, a wrong credential, guest and admin.
PUBLIC = (200, 200, 200, 200)
LOGIN = (401, 401, 200, 200)
ADMIN = (401, 401, 403, 200)
UNSUPPORTED = (401, 401, 501, 501)
# The container of these calls does not exist.
ADMIN_404 = (401, 401, 404, 404)
# The object exists, but the guest may not view it.
HIDDEN = (401, 401, 404, 200)

ROUTES = {
    "/api/v1": (401, 401, 405, 405),
    "/api/v1/executor": (401, 401, 401, 401),
    "/containers": ADMIN,
    "/files": HIDDEN,
    "/files/browse": HIDDEN,
    "/files/debug": ADMIN,
    "/files/download": HIDDEN,
    "/files/read": HIDDEN,
    "/flags": ADMIN,
    "/health": PUBLIC,
    "/help": LOGIN,
    "/logging/toggle": ADMIN,
    "/metrics": ADMIN,
    "/metrics/snapshot": ADMIN,
    "/monitor/statistics": ADMIN,
    "/state": LOGIN,
    # The task has no such port and no terminal, which only its owner learns.
    "/streams/port": (401, 401, 404, 409),
    "/streams/terminal": (401, 401, 404, 400),
    "/system/stats.json": LOGIN,
    "/version": PUBLIC,
}
CALLS = {
    "UNKNOWN": UNSUPPORTED,
    "GET_HEALTH": LOGIN,
    "GET_FLAGS": ADMIN,
    "GET_VERSION": LOGIN,
    "GET_METRICS": ADMIN,
    "GET_LOGGING_LEVEL": LOGIN,
    "SET_LOGGING_LEVEL": ADMIN,
    "LIST_FILES": HIDDEN,
    "READ_FILE": HIDDEN,
    "GET_STATE": LOGIN,
    "GET_CONTAINERS": LOGIN,
    "GET_FRAMEWORKS": LOGIN,
    "GET_EXECUTORS": LOGIN,
    "GET_TASKS": LOGIN,
    "GET_AGENT": LOGIN,
    "GET_OPERATIONS": LOGIN,
    "GET_RESOURCE_PROVIDERS": LOGIN,
    "PRUNE_IMAGES": LOGIN,
    "LAUNCH_NESTED_CONTAINER": HIDDEN,
    "LAUNCH_NESTED_CONTAINER_SESSION": HIDDEN,
    "LAUNCH_CONTAINER": HIDDEN,
    "WAIT_NESTED_CONTAINER": ADMIN_404,
    "WAIT_CONTAINER": ADMIN_404,
    "KILL_NESTED_CONTAINER": ADMIN_404,
    "KILL_CONTAINER": ADMIN_404,
    "REMOVE_NESTED_CONTAINER": HIDDEN,
    "REMOVE_CONTAINER": HIDDEN,
    "ATTACH_CONTAINER_INPUT": ADMIN_404,
    "ATTACH_CONTAINER_OUTPUT": ADMIN_404,
    "ADD_RESOURCE_PROVIDER_CONFIG": UNSUPPORTED,
    "UPDATE_RESOURCE_PROVIDER_CONFIG": UNSUPPORTED,
    "REMOVE_RESOURCE_PROVIDER_CONFIG": UNSUPPORTED,
    "MARK_RESOURCE_PROVIDER_GONE": UNSUPPORTED,
}
HTTP_ONLY = {"LAUNCH_NESTED_CONTAINER_SESSION", "ATTACH_CONTAINER_INPUT", "ATTACH_CONTAINER_OUTPUT"}
# The status for the executor's own token. The four other callers get 401.
EXECUTOR_CALLS = {"UNKNOWN": 501, "SUBSCRIBE": 200, "UPDATE": 202, "MESSAGE": 202, "HEARTBEAT": 202}
# 0 means that the TLS handshake fails, because gRPC requires a client certificate.
RPCS = {
    "AgentConnectivity/Listen": (0, 401, 403, 403),
    "AgentConnectivity/TryConnections": (0, 401, 403, 403),
    "AgentFiles/ListFiles": (0, 401, 404, 200),
    "AgentFiles/ReadLog": (0, 401, 404, 200),
    "AgentFiles/ReadOutput": (0, 401, 404, 200),
    "AgentFiles/RemoveSandbox": (0, 401, 403, 403),
    "AgentHistory/ReadHistory": (0, 401, 403, 200),
    "AgentInput/WriteInput": (0, 401, 403, 200),
    "AgentInspection/FindAccounts": (0, 401, 403, 403),
    "AgentInspection/Inspect": (0, 401, 403, 403),
    "AgentOperatorService/Execute": (0, 401, 403, 200),
}
SOCKET_RPCS = {"ExecutorService/Subscribe"}
STATUS_OF = {
    Code.UNAVAILABLE: 0,
    Code.INVALID_ARGUMENT: 400,
    Code.UNAUTHENTICATED: 401,
    Code.PERMISSION_DENIED: 403,
    Code.NOT_FOUND: 404,
    Code.UNIMPLEMENTED: 501,
}


@dataclass
class World:
    """An agent with alice's task `web` and executors `e1` and `e2`, and bob's task `db`."""

    cluster: SecureCluster
    agent: Daemon
    port: int
    alice: Framework
    tasks: dict[str, pb.TaskStatus]

    def callers(self) -> list[Identity]:
        guest = self.cluster.identity("guest")
        wrong = guest.with_authorization(f"Bearer {tokens.new_token()}")
        return [self.cluster.anonymous(), wrong, guest, self.cluster.identity("admin")]

    def env(self, task: str) -> dict[str, str]:
        return environment_of(self.tasks[task])

    def bearer(self, token: str) -> Identity:
        return self.cluster.anonymous().with_authorization(f"Bearer {token}")

    def get(self, who: Identity | str, path: str) -> tuple[int, bytes]:
        return request(self.cluster.identity(who) if isinstance(who, str) else who, self.port, path)

    def call(self, name: str, task: str = "web", user: str = "") -> Call:
        call = Call(type=name)
        if name.lower() not in Call.DESCRIPTOR.fields_by_name:
            return call
        body = getattr(call, name.lower())
        body.SetInParent()
        fields = body.DESCRIPTOR.fields_by_name
        if "container_id" in fields:
            body.container_id.value = f"c{next(_numbers)}"
            body.container_id.parent.value = container_of(self.tasks[task])
        if "command" in fields:
            body.command.value, body.command.user = "true", user
        if "path" in fields:
            body.path = f"{self.env(task)['MESOS_SANDBOX']}/stdout"
        if name == "ATTACH_CONTAINER_INPUT":
            body.type = Call.AttachContainerInput.CONTAINER_ID
        if name == "SET_LOGGING_LEVEL":
            body.level, body.duration.nanoseconds = 1, 1
        if name == "READ_FILE":
            body.offset = 1
        return call

    def post(self, who: Identity, call: Call) -> tuple[int, bytes]:
        body, headers = call.SerializeToString(), {"Content-Type": PROTOBUF}
        if call.type == Call.ATTACH_CONTAINER_INPUT:
            body = framed(body)
            headers = {"Content-Type": "application/recordio", "Message-Content-Type": PROTOBUF}
        return request(who, self.port, "/api/v1", body, headers=headers)

    def rpc(self, who: Identity, method: str, message) -> int:
        with rpc.open_blocking_channel(Address(LOOPBACK, self.agent.port), who) as channel:
            return status_of(channel, method, message, who)


def status_of(channel: grpc.Channel, method: str, message, who: Identity) -> int:
    start = channel.stream_stream(method)
    try:
        list(start(iter([message.SerializeToString()]), LIMIT_S, who.metadata()))
    except grpc.RpcError as error:
        return STATUS_OF[error.code()]
    return 200


def all_methods() -> dict[str, str]:
    """Return the path of every RPC in the protocol files, by service and method name."""
    found = {}
    for module in pkgutil.iter_modules(mesos_py.v1.__path__):
        if module.name.endswith("_pb2"):
            file = importlib.import_module(f"mesos_py.v1.{module.name}").DESCRIPTOR
            for service in file.services_by_name.values():
                for method in service.methods:
                    found[f"{service.name}/{method.name}"] = f"/{service.full_name}/{method.name}"
    return found


@pytest.fixture(scope="module")
def world():
    with reachable_directory() as directory, SecureCluster(directory) as cluster:
        agent = cluster.start_agent("a", f"{PLENTY};cpus(payroll):1", nested_containers="any-user")
        port = cluster.agent_row("a").agent_info.http_port
        with framework_of(cluster, "bob", "daemon") as bob:
            tasks = {"db": bob.run("echo from-db; exec sleep 600", task_id="db")}
            stop_offers(bob)
            with framework_of(cluster, "alice", "nobody") as alice:
                tasks["web"] = alice.run("echo from-web; exec sleep 600", task_id="web")
                tasks["e1"] = run_executor(alice, "e1")
                # Without the variable, the SDK uses HTTPS.
                tasks["e2"] = run_executor(alice, "e2", "unset MESOS_PY_EXECUTOR_ENDPOINT;")
                yield World(cluster, agent, port, alice, tasks)


def test_every_agent_route_enforces_its_access_rule(world):
    listed = json.loads(world.get("admin", "/help?format=json")[1])["processes"]
    routes = [each["text"].strip() for group in listed for each in group["endpoints"]]
    env = world.env("web")
    urls = {"/files": urlsplit(env["MESOS_PY_FILES_URL"]).path + "/stdout"}
    for name in ("browse", "read", "download"):
        urls[f"/files/{name}"] = f"/files/{name}?path={env['MESOS_SANDBOX']}/stdout"
    for path in ("/streams/port", "/streams/terminal"):
        urls[path] = f"{path}?port=1&container_id={env['MESOS_CONTAINER_ID']}"
    for prefix in ("", "/slave(1)"):
        found = {
            route: tuple(world.get(who, prefix + urls.get(route, route))[0] for who in callers)
            for callers in [world.callers()]
            for route in routes
            if not prefix or route not in ("/files", "/help")
        }
        assert found == {route: ROUTES.get(route) for route in found}
    assert sorted(routes) == sorted(ROUTES)


def test_every_agent_operator_call_over_http_enforces_its_access_rule(world):
    callers = world.callers()
    found = {
        name: tuple(world.post(who, world.call(name))[0] for who in callers)
        for name in Call.Type.keys()  # noqa: SIM118
    }
    assert found == CALLS


def test_every_agent_operator_call_over_grpc_enforces_its_access_rule(world):
    execute, callers = all_methods()["AgentOperatorService/Execute"], world.callers()
    found, expected = {}, {}
    for name in Call.Type.keys():  # noqa: SIM118
        found[name] = tuple(world.rpc(who, execute, world.call(name)) for who in callers)
        unsupported = name in HTTP_ONLY or CALLS[name] == UNSUPPORTED
        expected[name] = (0, 401, *((400, 400) if unsupported else CALLS[name][2:]))
    assert found == expected


def test_every_agent_rpc_enforces_its_access_rule(world):
    methods, admin = all_methods(), world.cluster.identity("admin")
    framework_id, task_id = pb.FrameworkID(value=world.alice.id), pb.TaskID(value="web")
    messages = {
        "ListFiles": agent_pb2.ReadLogRequest(framework_id=framework_id, task_id=task_id),
        "RemoveSandbox": agent_pb2.ReadLogRequest(framework_id=framework_id, task_id=task_id),
        "ReadHistory": AgentQuery(),
        "Listen": ListenRequest(),
        "TryConnections": Attempts(),
        "Inspect": InspectRequest(),
        "FindAccounts": AccountQuery(),
        "WriteInput": InputRequest(),
        "ReadLog": agent_pb2.ReadLogRequest(
            framework_id=framework_id, task_id=task_id, path="stdout"
        ),
        "ReadOutput": agent_pb2.OutputRequest(
            framework_id=framework_id, cursors=[{"task_id": "web", "path": "stdout"}]
        ),
        "Execute": Call(type=Call.GET_FLAGS),
    }
    found = {
        name: tuple(world.rpc(who, path, messages[name.split("/")[1]]) for who in world.callers())
        for name, path in methods.items()
        if world.rpc(admin, path, Call()) != 501
    }
    assert found == RPCS
    with grpc.insecure_channel(world.env("e1")["MESOS_PY_EXECUTOR_ENDPOINT"]) as channel:
        statuses = {n: status_of(channel, path, Call(), Identity()) for n, path in methods.items()}
    assert {name for name, status in statuses.items() if status != 501} == SOCKET_RPCS


def executor_call(world: World, name: str, executor: str) -> executor_pb2.Call:
    call = executor_pb2.Call(type=name)
    call.framework_id.value, call.executor_id.value = world.alice.id, executor
    if name in ("SUBSCRIBE", "UPDATE", "MESSAGE"):
        getattr(call, name.lower()).SetInParent()
    return call


def test_every_executor_call_requires_the_executors_own_token(world):
    # SUBSCRIBE replaces the executor's stream, so it gets an executor of its own and goes last.
    # If an offer has expired since the first test, the master waits for a sign of life.
    world.alice.revive()
    status = run_executor(world.alice, "e3")
    own, other = (world.bearer(env[TOKEN]) for env in (environment_of(status), world.env("e1")))
    found = {}
    for name in sorted(executor_pb2.Call.Type.keys(), key="SUBSCRIBE".__eq__):
        call = executor_call(world, name, "e3")
        if name == "UPDATE":
            call.update.status.MergeFrom(status)
        if name == "MESSAGE":
            call.message.data = b"hello"
        body, headers = call.SerializeToString(), {"Content-Type": PROTOBUF}
        found[name] = tuple(
            request(who, world.port, "/api/v1/executor", body, headers=headers)[0]
            for who in (*world.callers(), other, own)
        )
    assert found == {name: (401, 401, 401, 401, 403, own) for name, own in EXECUTOR_CALLS.items()}


def test_the_executor_socket_requires_the_executors_own_token(world):
    calls = executor_pb2.Calls(calls=[executor_call(world, "SUBSCRIBE", "e1")])
    forged = f"{container_of(world.tasks['e1'])}.{world.env('e2')[TOKEN].partition('.')[2]}"
    for who, message in (
        (Identity(), "Authorization: is missing"),
        (world.bearer(forged), "is not the token of a running executor"),
        (world.bearer(world.cluster.token("admin")), "is not the token of a running executor"),
        (world.bearer(world.env("e2")[TOKEN]), "own executor only"),
    ):
        with grpc.insecure_channel(world.env("e1")["MESOS_PY_EXECUTOR_ENDPOINT"]) as channel:
            stream = ExecutorServiceStub(channel).Subscribe(iter([calls]), LIMIT_S, who.metadata())
            [events] = stream
        assert message in events.events[0].error.message


def test_an_executor_token_reaches_only_its_own_nested_containers(world):
    who = world.bearer(world.env("e1")[TOKEN])
    for name, expected in CALLS.items():
        if expected != UNSUPPORTED:
            own = expected[3] if "CONTAINER" in name and name != "GET_CONTAINERS" else 403
            assert world.post(who, world.call(name, "e1"))[0] == own, name
            assert world.post(who, world.call(name, "e2"))[0] == 403, name
    assert world.post(who, world.call("LAUNCH_NESTED_CONTAINER", "e1", "root"))[0] == 403
    assert world.get(who, "/state")[0] == 401


def test_executor_tokens_stay_out_of_files_listings_and_other_processes(world):
    token = world.env("e1")[TOKEN].encode()
    files = [each for each in world.cluster.directory.rglob("*") if each.is_file()]
    assert [each for each in files if token in each.read_bytes()] == []
    assert token not in world.post(world.cluster.identity("admin"), world.call("GET_STATE"))[1]
    assert token not in world.cluster.cli("exec", "e1", "env").out
    assert {TOKEN, "LIBPROCESS_SSL_ENABLED"}.isdisjoint(world.env("web"))


def test_agent_listings_show_only_what_the_caller_may_view(world):
    web, db = (container_of(world.tasks[name]).encode() for name in ("web", "db"))
    # The admin goes first, so that a shared cache entry would leak.
    for name, visible in {"admin": [web, db], "alice": [web], "bob": [db], "guest": []}.items():
        who = world.cluster.identity(name)
        state = world.get(who, "/state")[1]
        calls = ("GET_STATE", "GET_TASKS", "GET_CONTAINERS")
        for body in (state, *(world.post(who, world.call(each))[1] for each in calls)):
            assert [each for each in (web, db) if each in body] == visible
        for call in ("GET_FRAMEWORKS", "GET_EXECUTORS"):
            body = world.post(who, world.call(call))[1]
            assert (world.alice.id.encode() in body) == (web in visible)
        assert ("flags" in json.loads(state)) == (name == "admin")


def test_users_can_access_only_their_own_sandboxes_and_containers(world):
    for principal, task, allowed in (("alice", "web", True), ("bob", "web", False)):
        who, url = world.cluster.identity(principal), world.env(task)["MESOS_PY_FILES_URL"]
        assert url.startswith("https://")
        statuses = [world.get(who, urlsplit(url).path + name)[0] for name in ("/stdout", "/none")]
        assert statuses == ([200, 404] if allowed else [404, 404])
        launched = world.post(who, world.call("LAUNCH_NESTED_CONTAINER", task))[0]
        assert launched == (200 if allowed else 404)
    assert world.get("alice", "/files/read?path=/slave/log")[0] == 403


def test_exec_and_logs_are_authorized_as_the_calling_principal(world):
    cli = world.cluster.cli
    assert cli("exec", "web", "id -un", principal="alice").out == b"nobody\n"
    world.cluster.audit("a", action="launch_nested_container_session", principal="alice")
    denied = cli("exec", "--user", "root", "web", "id", principal="alice")
    assert "launch_nested_container_sessions_as_user on 'root'" in denied.err
    # The master relays these with the agent's access token.
    assert cli("logs", "web", principal="alice").out == b"from-web\n"
    assert cli("cp", "web:stdout", "-", principal="alice").out == b"from-web\n"
    denied = cli("cp", "web:stdout", "-", principal="bob")
    assert (denied.code, denied.out) == (1, b"")
    assert b"failed_logins" in world.get("admin", "/metrics")[1]


async def test_rejected_exec_reports_the_tls_login_or_permission_cause(world):
    launch = world.call("LAUNCH_NESTED_CONTAINER").launch_nested_container
    for who, kind, message in (
        (Identity(use_tls=True), Unavailable, "not issued by a trusted authority"),
        (world.cluster.anonymous(), Unauthenticated, "Authorization: is missing"),
        (world.cluster.identity("bob"), Refused, "cannot be found"),
    ):
        async with talking(Address(LOOPBACK, world.port), LIMIT_S, who) as agent:
            with pytest.raises(kind, match=message):
                await agent.run(Asked(launch.container_id, launch.command), Input(None), print)


def test_sandbox_request_restricted_to_other_unix_users_is_denied_even_for_an_admin(world):
    admin, methods = world.cluster.identity("admin"), all_methods()
    for users, expected in ((["daemon"], 403), (["daemon", "nobody"], 200)):
        common = {"framework_id": {"value": world.alice.id}, "only_users": users}
        log = agent_pb2.ReadLogRequest(task_id={"value": "web"}, path="stdout", **common)
        output = agent_pb2.OutputRequest(cursors=[{"task_id": "web", "path": "stderr"}], **common)
        assert world.rpc(admin, methods["AgentFiles/ReadLog"], log) == expected
        assert world.rpc(admin, methods["AgentFiles/ReadOutput"], output) == expected
        listing = agent_pb2.ReadLogRequest(task_id={"value": "web"}, **common)
        assert world.rpc(admin, methods["AgentFiles/ListFiles"], listing) == expected


def test_token_listed_in_a_sandbox_grants_read_access_to_that_sandbox(world):
    token, env = tokens.new_token(), world.env("web")
    who, path = world.bearer(token), urlsplit(env["MESOS_PY_FILES_URL"]).path
    readers = Path(env["MESOS_SANDBOX"], tokens.SANDBOX_READERS)
    listed = readers.with_name("listed")
    listed.write_text(f"{'0' * 64}\n{tokens.digest_of(token).hex()}\n")
    readers.symlink_to(listed.name)
    assert world.get(who, f"{path}/stdout")[0] == 401
    listed.replace(readers)
    assert world.get(who, f"{path}/stdout") == (200, b"from-web\n")
    assert world.get(world.bearer(tokens.digest_of(token).hex()), f"{path}/stdout")[0] == 401
    for other in (
        urlsplit(world.env("db")["MESOS_PY_FILES_URL"]).path + "/stdout",
        f"/files/read?path={env['MESOS_SANDBOX']}/stdout",
        "/state",
    ):
        assert world.get(who, other)[0] == 401


def test_revoking_a_principal_ends_its_exec_sessions_and_log_streams(world):
    cluster = world.cluster
    cluster.authority.issue_certificate("carol")
    cluster.authority.grant("carol", grants.user_grants("carol", ["*"], ["nobody"]))
    until(lambda: cluster.cli("exec", "web", "true", principal="carol").code == 0, LIMIT_S)
    env = {**environment(cluster.address), **cluster.env("carol")}
    with contextlib.ExitStack() as stack:
        clients = []
        for args in (["exec", "web", "echo $$; exec sleep 1000"], ["logs", "-f", "web"]):
            client = subprocess.Popen([*cluster.mesos_py, *args], env=env, stdout=subprocess.PIPE)
            clients.append(stack.enter_context(client))
            stack.callback(client.kill)
        pid, line = (each.stdout.readline() for each in clients)
        assert line == b"from-web\n"
        cluster.authority.revoke("carol")
        assert [each.wait(LIMIT_S) > 0 for each in clients] == [True, True]
    until(lambda: not Path(f"/proc/{int(pid)}").exists(), LIMIT_S)


def test_the_agent_shows_reservations_only_to_those_who_may_view_the_role(world):
    for name, visible in {"admin": True, "alice": False}.items():
        who = world.cluster.identity(name)
        bodies = [world.get(who, "/state")[1], world.post(who, world.call("GET_AGENT"))[1]]
        assert [b"payroll" in body for body in bodies] == [visible] * 2, name
