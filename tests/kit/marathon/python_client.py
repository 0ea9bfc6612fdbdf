"""Call the methods of python3-marathon. Runs under Debian's Python, after the manual's example."""

import threading
import time

from marathon import MarathonApp, MarathonConstraint
from marathon.exceptions import ConflictError, MarathonHttpError, NotFoundError
from marathon.models import MarathonGroup

APP = "/python/web"
EMBEDS = ("tasks", "counts", "deployments", "readiness", "last_task_failure", "failures")
EMBED_ALL = {f"embed_{name}": True for name in (*EMBEDS, "task_stats")}


def until(done):
    deadline_s = time.monotonic() + 90
    while not done():
        assert time.monotonic() < deadline_s
        time.sleep(0.05)


def status_of(kind, call, *args):
    try:
        call(*args)
    except kind as error:
        return error.status_code
    return None


def deployments(client):
    return [each.id for each in client.list_deployments() if APP in each.affected_apps]


def settled(client, count, without=()):
    """Wait for `count` running tasks and no deployment, and return the task IDs."""

    def is_settled():
        if deployments(client):
            return False
        states = {each.id: each.state for each in client.list_tasks(APP)}
        return [*states.values()] == ["TASK_RUNNING"] * count and states.keys().isdisjoint(without)

    until(is_settled)
    return [each.id for each in client.list_tasks(APP)]


def life_cycle(client, *steps):
    """Create an app, read it, run `steps` and delete it, all while reading events."""
    # The client asks for JSON, and returns the body undecoded.
    assert client.ping() == b'"pong"'
    assert client.get_info().leader == client.get_leader()["leader"]
    seen = set()

    def listen():
        for event in client.event_stream():
            seen.add(event.event_type)

    threading.Thread(target=listen, daemon=True).start()
    until(lambda: "event_stream_attached" in seen)
    app = MarathonApp(cmd="exec sleep 600", cpus=0.1, mem=32, instances=0)
    assert client.create_app(APP, app).id == APP
    assert status_of(ConflictError, client.create_app, APP, app) == 409
    client.scale_app(APP, delta=1, force=True)
    tasks = settled(client, 1)
    (listed,) = client.list_apps(app_id=APP, cmd="sleep", **EMBED_ALL)
    for each in (listed, client.get_app(APP, **EMBED_ALL)):
        assert ([task.id for task in each.tasks], each.tasks_running) == (tasks, 1)
    assert tasks[0] in [each.task_id for each in client.list_endpoints()]
    for step in steps:
        step(client)
    assert client.delete_app(APP, force=True)["deploymentId"]
    assert status_of(NotFoundError, client.get_app, APP) == 404
    until(lambda: {"api_post_event", "status_update_event", "deployment_success"} <= seen)
    if steps:
        until(lambda: "app_terminated_event" in seen)


def updates(client):
    tasks, first = settled(client, 1), client.get_app(APP).version
    for minimal in (True, False):
        client.update_app(APP, client.get_app(APP), minimal=minimal)
        assert settled(client, 1) == tasks
    client.update_apps([MarathonApp(id=APP, env={"A": "b"}, labels={"tier": "web"})])
    tasks = settled(client, 1, tasks)
    assert [each.env for each in client.list_apps(label="tier==web")] == [{"A": "b"}]
    assert first in client.list_versions(APP)
    assert not client.get_version(APP, first).env
    client.rollback_app(APP, first)
    tasks = settled(client, 1, tasks)
    assert not client.get_app(APP).env
    client.restart_app(APP)
    settled(client, 1, tasks)
    assert status_of(MarathonHttpError, client.update_app, APP, MarathonApp(executor="/x")) == 422
    assert status_of(MarathonHttpError, client.delete_leader) == 405


def groups(client):
    idle = MarathonApp(id="db", cmd="exec sleep 600", cpus=0.1, mem=32, instances=0)
    group = MarathonGroup(id="/stack", groups=[MarathonGroup(id="back", apps=[idle])])
    first = client.create_group(group)["version"]
    assert status_of(ConflictError, client.create_group, group) == 409
    assert "/stack" in [each.id for each in client.list_groups()]
    for minimal in (True, False):
        client.update_group("/stack", client.get_group("/stack"), minimal=minimal)
    assert client.scale_group("/stack", 2)["version"] == first
    client.update_group("/stack", MarathonGroup(), force=True, minimal=False)
    assert client.get_group("/stack").groups == []
    client.rollback_group("/stack", first, force=True)
    assert [each.id for each in client.get_group("/stack/back").apps] == ["/stack/back/db"]
    client.delete_group("/stack", force=True)
    assert status_of(NotFoundError, client.get_group, "/stack") == 404


def kills(client):
    client.scale_app(APP, instances=3)
    tasks = settled(client, 3)
    assert client.kill_task(APP, tasks[0]).id == tasks[0]
    assert client.kill_given_tasks(tasks[1:2])
    tasks = settled(client, 3, tasks[:2])
    assert client.kill_task(APP, tasks[0], scale=True)["deploymentId"]
    tasks = settled(client, 2, tasks[:1])
    assert client.kill_given_tasks(tasks[-1:], scale=True)
    tasks = settled(client, 1, tasks[-1:])
    host = client.list_tasks(APP)[0].host
    assert [each.id for each in client.kill_tasks(APP, host=host)] == tasks
    settled(client, 1, tasks)


def blocked_deployments(client):
    tasks = settled(client, 1)
    nowhere = MarathonApp(constraints=[MarathonConstraint("rack", "CLUSTER", "absent")])
    blocked = client.update_app(APP, nowhere)["deploymentId"]
    assert deployments(client) == [blocked]
    until(lambda: APP in [each.app.id for each in client.list_queue(True)])
    client.reset_delay(APP)
    assert status_of(ConflictError, client.scale_app, APP, 2) == 409
    assert client.delete_deployment(blocked)["deploymentId"] != blocked
    assert settled(client, 1) == tasks
    client.delete_deployment(client.update_app(APP, nowhere)["deploymentId"], force=True)
    until(lambda: not deployments(client))


def all_methods(client):
    life_cycle(client, updates, groups, kills, blocked_deployments)
