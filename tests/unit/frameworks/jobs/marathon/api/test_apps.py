"""Test creating, reading and changing apps."""

from datetime import datetime

import pytest

from frameworks.jobs.core.state import store
from frameworks.jobs.marathon.api import batch as batches
from frameworks.jobs.marathon.convert.apps import read_app
from frameworks.jobs.marathon.convert.report import Report
from tests.kit.job_world.definitions import FULL_SERVICE, SECRETS
from tests.kit.job_world.invariants import SECRET
from tests.kit.job_world.marathon import CHECKED, FULL_APP, PERSISTENT, Marathon, app
from tests.kit.job_world.world import HTTP, batch, service, system


def service_ports(world, name="web"):
    return [each["port"] for each in world.app(name)["portDefinitions"]]


def test_post_replies_with_the_app_its_deployment_and_warnings():
    world = Marathon()

    reply = world.send("POST", "/apps", app(killSelection="OLDEST_FIRST", ports=[80, 80]))

    assert (reply.status, reply.headers["Location"]) == (201, "/v2/apps/web")
    assert world.deployments() == [reply.headers["Marathon-Deployment-Id"]]
    assert reply.content["deployments"] == [{"id": world.deployments()[0]}]
    assert "killSelection: ignored" in reply.headers["Warning"]
    assert "port 80 is used twice" in reply.headers["Warning"]
    assert world.send("POST", "/apps", app()).status == 409


def test_app_reads_back_as_written_after_a_failover():
    world = Marathon().create(FULL_APP)
    expected = read_app(FULL_APP, Report())
    for number, each in enumerate(expected["container"]["portMappings"], 10000):
        each["servicePort"] = number

    world.fail_over()

    assert read_app(world.app("shop/api"), Report()) == expected | {"role": "*"}


@pytest.mark.parametrize("partial", [True, False])
def test_original_or_echoed_definition_adds_no_version(partial):
    world = Marathon().create(FULL_APP)
    before = world.app("shop/api")

    for body in (FULL_APP, before):
        world.put(body, "shop/api", partialUpdate=partial)
    world.apply(world.definition("shop/api"))

    assert world.app("shop/api") == before


def test_task_gets_marathon_variables_and_both_protocols():
    world = Marathon().create(FULL_APP, app())
    process, (plain,) = world.alive("shop/api")[0], world.alive("web")
    env, mappings = process.env, process.info.container.docker.port_mappings

    assert env["MARATHON_APP_ID"] == "/shop/api"
    assert env["MARATHON_APP_VERSION"] == world.app("shop/api")["version"]
    assert env["MARATHON_APP_RESOURCE_MEM"] == "64.0"
    assert env["MARATHON_APP_LABEL_TRAEFIK_ENABLE"] == "true"
    assert env["PORTS"] == f"{env['PORT_53']},{env['PORT_ADMIN_UI']}"
    assert plain.env["PORT_10002"] == plain.env["PORT0"]
    assert [each.protocol for each in mappings] == ["tcp", "udp", "tcp"]


def test_chronos_job_gets_chronos_variables():
    world = Marathon()
    world.apply(batch(compat_env="chronos", env={"CHRONOS_JOB_NAME": "My work"}))

    (process,) = world.until(world.alive)

    assert process.env["CHRONOS_JOB_NAME"] == "My work"
    assert process.env["CHRONOS_RESOURCE_CPU"] == "1.0"
    assert process.env["mesos_task_id"] == process.task_id


def test_put_merges_unless_partial_update_is_false():
    world = Marathon().create(app(env={"A": "b"}, labels={"c": "d"}, **CHECKED))

    world.put({"args": ["v2"], "env": None, "labels": {}, "ports": [10500]})
    merged = world.app()
    world.put({"cmd": "v3"}, force=True, partialUpdate=False)

    assert (merged["env"], merged["labels"], merged.get("cmd")) == ({"A": "b"}, {}, None)
    assert not {"env", "health"} & world.definition().keys()
    assert service_ports(world) == [10500]


def test_put_switches_between_host_and_bridge_networks():
    world = Marathon().create(app(ports=[0, 0]))
    docker = {"image": "a", "network": "BRIDGE", "portMappings": [{"containerPort": 80}]}

    world.put({"container": {"docker": docker}})
    assert world.definition()["ports"] == [{"name": "port0", "container": 80}]

    world.put({"container": {"docker": {"image": "a", "network": "HOST"}}}, force=True)
    assert "network" not in world.definition()


def test_scaling_restarts_nothing_and_recomputes_the_update_limits():
    world = Marathon().create(FULL_APP)
    before = world.app("shop/api")

    world.put({"instances": 10}, "shop/api")
    world.finish()

    update = world.definition("shop/api")["update"]
    assert (update["surge"], update["unavailable"], len(world.launches())) == (3, 3, 10)
    assert world.app("shop/api")["versionInfo"]["lastConfigChangeAt"] == before["version"]


@pytest.mark.parametrize("job", [FULL_SERVICE, service("shop/web", volume="d{index}", **HTTP)])
def test_put_keeps_the_settings_that_only_a_job_file_has(job):
    world = Marathon(0)
    world.apply(job, secrets=SECRETS if "secret_env" in job else {})
    change = {"instances": 7, "env": {"A": "b"}}

    world.put(world.app("shop/web") | change, "shop/web", force=True)

    assert world.definition("shop/web") == job | change
    assert SECRET not in str(world.app("shop/web"))


def test_stopped_service_is_a_suspended_app_that_keeps_its_count():
    world = Marathon().create(app(instances=2))
    world.post("web", "stop")
    assert world.app()["instances"] == 0

    world.put({"cmd": "v2"})
    world.run_for(10)

    assert world.alive() == []
    world.post("web", "start")
    world.finish()
    assert world.commands() == ["v2"] * 2


def test_service_ports_are_distinct_and_survive_updates():
    world = Marathon()
    world.ok("PUT", "/apps", [app(ports=[0, 0]), app("db", ports=[10000])])
    world.apply(service("own", **HTTP))
    world.ok("DELETE", "/apps/db")
    world.finish()

    world.put(app(cmd="v2", ports=[0, 0]), partialUpdate=False)

    assert service_ports(world) + service_ports(world, "own") == [10001, 10002, 10003]
    assert "10001" in world.send("POST", "/apps", app("b", ports=[10001])).headers["Warning"]


def test_lone_version_restores_the_definition_and_count():
    world = Marathon().create(app())
    for count in (2, 3):
        world.put({"cmd": "v2", "instances": count}, force=True)
    _, second, first = world.get("/apps/web/versions")["versions"]

    world.put({"version": first}, force=True)
    world.finish()

    assert world.commands() == ["v1"]
    assert world.get(f"/apps/web/versions/{second}")["instances"] == 2


def test_refusal_names_every_field():
    reply = Marathon(0).send("POST", "/apps", app(cpu=1, healthChecks=[{"portIndex": 3}]))

    assert reply.status == 422
    assert [each["path"] for each in reply.content["details"]] == [
        "/cpu",
        "/healthChecks(0)/portIndex",
    ]


@pytest.mark.parametrize(
    ("rest", "status"),
    [
        ([app("b", tty=True)], 422),
        ([app("a")], 422),
        ([app("b", dependencies=["/a"])], 422),
        ([app("work")], 409),
        ([app("b", instances=100)], 413),
        ([app("b"), app("c")], 413),
    ],
    ids=["field", "duplicate", "cycle", "batch job", "storage", "count"],
)
def test_bulk_update_changes_nothing_if_one_app_is_refused(rest, status, monkeypatch):
    monkeypatch.setattr(store, "MAX_BYTES", 60_000)
    monkeypatch.setattr(batches, "MAX_APPS", 2)
    world = Marathon(0)
    world.apply(batch(paused=True))
    first = app("a", instances=100, dependencies=["/b"])

    assert world.send("PUT", "/apps", [first, *rest]).status == status
    assert world.names() == ["work"]


@pytest.mark.parametrize(
    ("method", "path", "body", "query", "status"),
    [
        ("PUT", "/apps/new", app("new"), {}, 201),
        ("PATCH", "/apps/new", app("new"), {}, 404),
        ("POST", "/apps", [], {}, 400),
        ("POST", "/apps", app("Web"), {}, 422),
        ("POST", "/apps", app("web/tasks"), {}, 422),
        ("POST", "/apps", {"cmd": "v1"}, {}, 422),
        ("PUT", "/apps/web", {"version": "2001-01-01T00:00:00.000Z"}, {}, 404),
        ("PUT", "/apps/web", {}, {"force": "maybe"}, 400),
        ("PUT", "/apps/web", {}, {"dryRun": True}, 400),
        ("GET", "/apps", None, {"label": "a=b"}, 400),
        ("GET", "/apps/web/restart", None, {}, 405),
        ("DELETE", "/apps/web/tasks/none", None, {}, 404),
        ("DELETE", "/deployments/none", None, {}, 404),
        ("GET", "/pods", None, {}, 404),
        ("GET", "/groupsx", None, {}, 404),
        ("POST", "/eventSubscriptions", None, {}, 404),
        ("DELETE", "/leader", None, {}, 405),
        ("GET", "/apps/none/*", None, {}, 404),
        ("GET", "/tasks", None, {"status": "killing"}, 200),
        ("POST", "/apps", app("web/inner"), {}, 422),
    ],
)
def test_request_gets_its_status(method, path, body, query, status):
    world = Marathon(0).create(app(instances=0))

    assert world.send(method, path, body, **query).status == status


def test_listing_filters_services_by_id_command_and_labels():
    world = Marathon().create(
        app("a/tasks/b", labels={"k": "x y"}), app("c", "Java", labels={"k": "z"})
    )
    for job in (batch(), system(), service("Upper")):
        world.apply(job)

    assert world.ids() == world.ids(label="k") == ["/a/tasks/b", "/c"]
    assert world.ids(id="/A") == world.ids(label=r"k, k in (w, x\ y)") == ["/a/tasks/b"]
    assert (
        world.ids(cmd="jav") == world.ids(label="k==z") == world.ids(label=r"k != x\ y") == ["/c"]
    )
    assert world.ids(label="other notin (z)") == []
    assert world.get("/apps/a/*") == {"*": [world.app("a/tasks/b")]}


def test_chronos_retry_keeps_its_due_time_and_counts_its_attempt():
    world = Marathon()
    world.apply(
        batch(
            command="run_s=1 code=1",
            compat_env="chronos",
            retries=1,
            schedule={"cron": "* * * * *"},
        )
    )

    world.until(lambda: len(world.launches()) == 2, every_s=1)

    for number, each in enumerate(world.launches()):
        due = datetime.fromisoformat(each.env["MESOS_PY_SCHEDULED_TIME"])
        assert int(each.env["CHRONOS_JOB_RUN_TIME"]) == due.timestamp() * 1000
        assert each.env["CHRONOS_JOB_RUN_ATTEMPT"] == str(number)


def test_unknown_key_gets_a_warning_and_a_group_gets_a_pointer():
    world = Marathon(0)

    described = world.send("POST", "/apps", app(description="The shop"))
    group = world.send("POST", "/apps", {"id": "shop", "apps": [app()]})

    assert (described.status, group.status) == (201, 422)
    assert "description: ignored" in described.headers["Warning"]
    assert "/v2/groups" in group.content["message"]


def test_changed_label_restarts_an_app_once_but_not_a_plain_service():
    world = Marathon().create(app())
    world.deploy(service("plain"))

    for name in ("web", "web", "plain"):
        world.put({"labels": {"build": "2"}}, name)
        world.finish()

    assert [each.env["MARATHON_APP_LABEL_BUILD"] for each in world.alive("web")] == ["2"]
    assert len(world.launches()) == 3


def test_put_never_separates_an_app_from_its_persistent_volume():
    world = Marathon(0)
    world.ok("POST", "/apps", app(instances=4, role="db", **PERSISTENT))
    volume = {"id": "copied-{index}", "path": "/var/lib/data", "size": "50MB"}
    world.apply(world.definition() | {"volume": volume})

    for body in ({"instances": 1}, PERSISTENT):
        world.put(body, force=True)
    reply = world.send("PUT", "/apps/web", {"container": {"docker": {"image": "a"}}}, force=True)

    assert reply.status == 422
    assert world.definition()["volume"] == volume | {"size": "100MB"}
