"""Two tenants on one agent: what `alice` can learn about `bob`, and what a withdrawn right ends.

Everything of bob's has MARKER in its name. The routes and calls come from the daemons and the
protocol files, so a new one is covered without a change here.
"""

import contextlib
import http.client
import json
import subprocess
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlencode, urlsplit

import pytest

from master.console.server import PAGES
from mesos_py import SchedulerDriver
from mesos_py.http.jsonpb import as_object
from mesos_py.resources import Resources
from mesos_py.security.authorization import actions, grants
from mesos_py.security.authorization.actions import Action
from mesos_py.v1 import agent_operator_pb2, operator_pb2
from tests.kit.agent.secure import container_of, environment_of, reachable_directory
from tests.kit.cluster import LOOPBACK, PLENTY
from tests.kit.framework import Framework
from tests.kit.local import LIMIT_S, environment
from tests.kit.master import reserving
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("root")

MARKER = "classified"
BOB, ROLE, TASK = f"{MARKER}-principal", f"{MARKER}-role", f"{MARKER}-task"
CONSOLE = {"X-Requested-With": "test"}
WINDOW = {"machine_ids": [{"hostname": "a", "ip": LOOPBACK}], "unavailability": {"start": {}}}
WINDOW["unavailability"]["start"]["nanoseconds"] = 2**62
# Alice may call these, but must still see nothing of bob's.
MONITORING = {
    Action.GET_ENDPOINTS: sorted(actions.ENDPOINTS),
    Action.GET_MAINTENANCE_SCHEDULES: None,
    Action.GET_MAINTENANCE_STATUSES: None,
}


def framework(cluster, principal, user, roles):
    made = Framework(cluster.address, principal, roles=roles)
    made.info.user, identity = user, cluster.identity(principal)
    made.driver = SchedulerDriver(made, made.info, cluster.address, identity=identity)
    return made


@pytest.fixture(scope="module")
def world():
    with reachable_directory() as directory:
        cluster = SecureCluster(directory)
        for name, roles, user in ((BOB, ["*", ROLE], "daemon"), ("carol", ["*"], "nobody")):
            cluster.authority.issue_certificate(name)
            cluster.authority.grant(name, grants.user_grants(name, roles, [user]))
        cluster.authority.grant("alice", MONITORING)
        with cluster:
            cluster.start_agent("a", f"{PLENTY};disk({ROLE}):10", nested_containers="any-user")
            with framework(cluster, BOB, "daemon", ["*", ROLE]) as bob:
                theirs = bob.run(f"echo {MARKER}; exec sleep 600", task_id=TASK)
                bob.driver.request_resources([(MARKER, Resources.of(cpus=640), 1)])
                bob.driver.set_needs_offers(False)
                with framework(cluster, "alice", "nobody", ["*"]) as alice:
                    until(lambda: bob.give_back() or alice.live_offers(), LIMIT_S)
                    own = alice.run("echo from-web; exec sleep 600", task_id="web")
                    made = SimpleNamespace(
                        cluster=cluster,
                        ports=(cluster.http_port, cluster.agent_row("a").agent_info.http_port),
                        alice=alice,
                        bob=bob,
                        own=own,
                        theirs=theirs,
                    )
                    add_volume_and_maintenance(made)
                    yield made


def volume(name):
    stack = (reserving.Reservation(ROLE, "static", None, None),)
    return [as_object(each) for each in reserving.volume(stack, 1, name).to_proto()]


def add_volume_and_maintenance(world):
    agent_id = {"value": world.own.agent_id.value}
    for name, payload in {
        "CREATE_VOLUMES": {"agent_id": agent_id, "volumes": volume(f"{MARKER}-volume")},
        "UPDATE_MAINTENANCE_SCHEDULE": {"schedule": {"windows": [WINDOW]}},
    }.items():
        status, text = ask(world, "admin", world.ports[0], "/api/v1", call(name, payload))
        assert status in (200, 202), text


def call(name, payload=None):
    return {"type": name, **({name.lower(): payload} if payload else {})}


def ask(world, principal, port, path, body=None):
    return request(world.cluster.identity(principal), port, path, body, headers=CONSOLE)


def open_stream(stack, world, principal, port, path, body=None):
    context = world.cluster.identity(principal).ssl_context()
    connection = http.client.HTTPSConnection(LOOPBACK, port, timeout=LIMIT_S, context=context)
    stack.callback(connection.close)
    headers = {"Content-Type": "application/json", **CONSOLE}
    connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
    response = stack.enter_context(connection.getresponse())
    assert response.status == 200
    return response


def read_requests(world):
    """Yield the port, path and body of every request that reads without naming bob's objects."""
    for port, module in zip(world.ports, (operator_pb2, agent_operator_pb2), strict=True):
        groups = json.loads(ask(world, "admin", port, "/help?format=json")[1])["processes"]
        for group in groups:
            yield from ((port, each["text"].strip(), None) for each in group["endpoints"])
        for name in module.Call.Type.keys():  # noqa: SIM118
            if name.startswith("GET_") or name == "EXPLAIN":
                yield port, "/api/v1", call(name)
    master, agent_id = world.ports[0], world.own.agent_id.value
    yield master, "/api/v1", call("EXPLAIN", {"role": "*"})
    for page in [*PAGES, "session", "overview"]:
        query = {"agent": {"id": agent_id}, "explain": {"role": "*"}}.get(page, {})
        yield master, f"/ui/api/{page}?{urlencode(query)}", None


def test_no_read_endpoint_reveals_another_tenants_data(world):
    secrets = [MARKER, "daemon", world.bob.id, container_of(world.theirs)]
    revealing = {"admin": [], "alice": []}
    # The admin goes first, so that a shared cache entry would leak.
    for port, path, body in read_requests(world):
        for principal, found in revealing.items():
            text = ask(world, principal, port, path, body)[1].decode()
            if any(each in text for each in secrets):
                found.append(body["type"] if body else path)
    assert revealing["alice"] == []
    expected = {"/state", "/metrics", "/metrics/snapshot", "/files/debug", "/roles", "EXPLAIN"}
    assert expected | {"GET_MAINTENANCE_STATUS", "GET_USAGE"} <= set(revealing["admin"])
    with contextlib.ExitStack() as stack:
        events = open_stream(stack, world, "alice", world.ports[0], "/api/v1", call("SUBSCRIBE"))
        snapshot = events.read(int(events.readline())).decode()
    assert [each for each in (world.alice.id, *secrets) if each in snapshot] == [world.alice.id]


def naming_requests(world, framework_id, task_id, container_id, volume_id):
    """Yield the port, path and body of every request that names an object."""
    (master, agent), agent_id = world.ports, world.own.agent_id.value
    owner, task = {"framework_id": {"value": framework_id}}, {"task_id": {"value": task_id}}
    for name in ("GET_TASKS", "GET_USAGE", "EXPLAIN", "TEARDOWN"):
        yield master, "/api/v1", call(name, owner)
    for name in ("GET_TASKS", "EXPLAIN", "KILL_TASK"):
        for payload in (task, owner | task):
            yield master, "/api/v1", call(name, payload)
    volumes = {"agent_id": {"value": agent_id}, "volumes": volume(volume_id)}
    yield master, "/api/v1", call("DESTROY_VOLUMES", volumes)
    yield master, "/api/v1/scheduler", {"type": "REVIVE", **owner}
    query = urlencode({"framework": framework_id, "task": task_id, "id": task_id, "path": "stdout"})
    for page in ("task", "task-details", "tasks", "explain", "files", "file", "download"):
        yield master, f"/ui/api/{page}?{query}", None
    yield master, f"/ui/api/framework?id={framework_id}", None
    url = urlsplit(environment_of(world.theirs)["MESOS_PY_FILES_URL"]).path
    url = url.replace(world.bob.id, framework_id).replace(TASK, task_id)
    for run in (container_id, "latest"):
        yield agent, url.replace(container_of(world.theirs), run) + "/stdout", None
    path = f"/frameworks/{framework_id}/executors/{task_id}/runs/latest"
    for route in ("browse", "read", "download"):
        yield agent, f"/files/{route}?path={path}", None
    nested = {"container_id": {"value": "c", "parent": {"value": container_id}}}
    for verb in ("LAUNCH", "WAIT", "KILL", "REMOVE"):
        yield agent, "/api/v1", call(f"{verb}_NESTED_CONTAINER", nested)
    yield agent, "/api/v1", call("ATTACH_CONTAINER_OUTPUT", nested)


def test_request_for_another_tenants_object_gets_the_same_response_as_for_an_unknown_one(world):
    def answers(*names):
        found = []
        for port, path, body in naming_requests(world, *names):
            status, text = ask(world, "alice", port, path, body)
            for name in names:
                text = text.replace(name.encode(), b"NAME")
            found.append((status, text))
        return found

    hidden = answers(world.bob.id, TASK, container_of(world.theirs), f"{MARKER}-volume")
    assert hidden == answers("no-framework", "no-task", "no-container", "no-volume")
    denial = {"principal": "alice", "outcome": "denied"}
    assert world.cluster.audit(action="teardown_frameworks", object=BOB, **denial)
    assert world.cluster.audit("a", action="access_sandboxes", object="daemon", **denial)


def test_a_task_cannot_list_other_tenants_in_the_work_directory(world):
    work_dir = environment_of(world.own)["MESOS_SANDBOX"].partition("/agents/")[0]
    guessed = (
        f"{work_dir}/agents/*/frameworks {work_dir}/volumes/roles {work_dir}/sandboxes/removed"
    )
    guessed = guessed.replace("*", world.own.agent_id.value)
    script = f"pwd; find {work_dir} {guessed} {guessed.split()[0]}/{world.bob.id}/executors"
    out = world.cluster.cli("exec", "web", script, principal="alice").out.decode()
    assert work_dir in out
    assert MARKER not in out


def test_revoking_a_permission_closes_open_streams_and_sessions(world):
    cluster, (master, agent) = world.cluster, world.ports
    own = environment_of(world.own)
    with Path(own["MESOS_SANDBOX"], "large").open("wb") as file:
        file.truncate(1 << 28)
    url = urlsplit(own["MESOS_PY_FILES_URL"]).path
    download = urlencode({"framework": world.alice.id, "task": "web", "path": "large"})
    env = {**environment(cluster.address), **cluster.env("carol")}
    with contextlib.ExitStack() as stack:
        clients = []
        for args in (["exec", "web", "echo up; exec sleep 1000"], ["logs", "-f", "web"]):
            pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
            client = subprocess.Popen([*cluster.mesos_py, *args], env=env, **pipes)
            clients.append(stack.enter_context(client))
            stack.callback(client.kill)
        ticket = json.loads(ask(world, "carol", master, f"/ui/api/download?{download}")[1])
        streams = [
            open_stream(stack, world, "carol", port, path)
            for port, path in (
                (agent, f"{url}/stdout?follow=1"),
                (agent, f"{url}/large"),
                (master, f"/ui/download?{urlencode(ticket)}"),
            )
        ]
        kept = open_stream(stack, world, "alice", agent, f"{url}/stdout?follow=1")
        assert [each.stdout.readline() for each in clients] == [b"up\n", b"from-web\n"]
        acls = cluster.authority.directory / "policy" / "acls.json"
        changed = acls.with_suffix(".new")
        changed.write_text(acls.read_text().replace('"carol"', '"former-carol"'))
        changed.replace(acls)
        errors = [each.communicate(timeout=LIMIT_S)[1] for each in clients]
        assert b"your credential or permission was revoked" in errors[0]
        assert b"'carol' is not authorized for access_sandboxes" in errors[1]
        for stream in streams:
            with pytest.raises((http.client.IncompleteRead, OSError)):
                stream.read()
        with Path(own["MESOS_SANDBOX"], "stdout").open("a") as file:
            file.write("more\n")
        assert [kept.readline(), kept.readline()] == [b"from-web\n", b"more\n"]
