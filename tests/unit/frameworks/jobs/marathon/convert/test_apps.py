"""Conversion of Marathon apps and groups."""

import pytest

from agent.containers.docker import parameters
from frameworks.jobs.core.spec import parse_job
from frameworks.jobs.marathon.convert import containers
from tests.kit.job_import import Converted, sample
from tests.kit.job_world.marathon import PERSISTENT


def app(**fields):
    return {"id": "a", "cmd": "true", **fields}


def docker(**fields):
    return {"container": {"docker": {"image": "i", **fields}}}


def test_full_app_converts_every_field():
    assert Converted(sample("marathon-app")).job == {
        "name": "shop/web",
        "type": "service",
        "compat_env": "marathon",
        "command": "exec ./serve --title 'Café'",
        "instances": 10,
        "cpus": 0.5,
        "mem": "256MB",
        "disk": "10MB",
        "gpus": 1,
        "role": "shop",
        "user": "shop",
        "env": {"MODE": "live", "EMPTY": ""},
        "labels": {"traefik.enable": "true"},
        "uris": [
            {
                "uri": "/srv/site.tgz",
                "extract": False,
                "executable": True,
                "cache": True,
                "output_file": "site",
            }
        ],
        "image": "shop:12",
        "docker": {
            "force_pull": True,
            "privileged": True,
            "parameters": ["shm-size=1g", "env=log.level=info"],
        },
        "mounts": ["/srv/data:/data:ro"],
        "network": "bridge",
        "ports": [
            {"name": "port0", "host": 31053, "container": 53, "protocol": "tcp,udp"},
            {"name": "https", "container": 8443, "service": 10443, "labels": {"VIP_0": "web:443"}},
        ],
        "health": {
            "http": "/alive",
            "port": "https",
            "scheme": "https",
            "delay": "2s",
            "interval": "10s",
            "timeout": "4s",
            "grace": "30s",
            "failures": 5,
        },
        "require": {"rack": "a.*"},
        "avoid": {"hostname": "db1"},
        "max_per": {"rack": 4},
        "spread": ["zone"],
        "after": ["shop/db"],
        "kill_grace": "20s",
        "replace_after": "60s",
        "backoff": {"delay": "2s", "factor": 2, "max_delay": "60s"},
        "update": {"surge": 1, "unavailable": 2, "stable_for": "0s", "rollback": False},
    }


def test_defaults_and_aliases_in_a_saved_reply_cause_no_message():
    reply = sample("marathon-1.4-reply")
    for content in (reply, reply["apps"], {"app": reply["apps"][0]}):
        result = Converted(content)
        assert result.text == ""
        assert result.job["uris"] == ["/srv/seed.tgz"]
        assert result.job["ports"] == [{"name": "port0", "container": 6379, "service": 10001}]


@pytest.mark.parametrize(
    ("fields", "key", "expected"),
    [
        ({}, "ports", [{"name": "default"}]),
        ({"portDefinitions": []}, "ports", None),
        ({"ports": ["80"]}, "ports", [{"name": "port0", "service": 80}]),
        (
            {"ports": [80], "requirePorts": True},
            "ports",
            [{"name": "port0", "host": 80, "service": 80}],
        ),
        (
            {"portDefinitions": [{}, {"name": "port0"}]},
            "ports",
            [{"name": "port0_"}, {"name": "port0"}],
        ),
        ({"uris": ["/a.gz", "/a.zip"]}, "uris", [{"uri": "/a.gz", "extract": False}, "/a.zip"]),
        ({"env": {"A": 1, "B": True, "C": None}}, "env", {"A": "1", "B": "true"}),
        ({"cmd": "", "args": ["-v"], **docker()}, "command", ["-v"]),
        ({"role": "*"}, "role", None),
        ({}, "backoff", {"delay": "1s", "factor": 1.15, "max_delay": "300s"}),
        (
            {"backoffSeconds": 900},
            "backoff",
            {"delay": "300s", "factor": 1.15, "max_delay": "300s"},
        ),
        (docker(parameters=[{"key": "network", "value": "shop"}]), "network", "shop"),
        (docker(parameters=[{"key": "net", "value": "host"}]), "docker", None),
        ({"cpus": 0}, "cpus", 0),
        ({"mem": "64.5"}, "mem", "64.5MB"),
        ({"unreachableStrategy": "disabled"}, "replace_after", "never"),
    ],
)
def test_field_keeps_its_marathon_meaning(fields, key, expected):
    assert Converted(app(**fields)).job.get(key) == expected


@pytest.mark.parametrize(
    ("count", "minimum", "over", "expected"),
    [
        (4, 1, 1, (4, 0)),
        (4, 1, 0, (1, 0)),
        (0, 1, 1, (1, 0)),
        (0, 0, 0, (0, 1)),
        (100, 0.07, 0.29, (29, 93)),
    ],
)
def test_upgrade_strategy_becomes_surge_and_unavailable(count, minimum, over, expected):
    strategy = {"minimumHealthCapacity": minimum, "maximumOverCapacity": over}
    update = Converted(app(instances=count, upgradeStrategy=strategy)).job["update"]
    assert (update["surge"], update["unavailable"]) == expected


def test_lenient_check_neither_kills_nor_fails_a_slow_update():
    check = {"maxConsecutiveFailures": 0, "gracePeriodSeconds": 1800}
    spec = parse_job(Converted(app(healthChecks=[check])).job)
    assert spec.task.health.check.consecutive_failures == 10**9
    assert spec.update.deadline_s > 1800


@pytest.mark.parametrize(("protocol", "port"), [("HTTP", "port0"), ("MESOS_HTTP", "port1")])
def test_check_port_is_a_host_port_only_for_marathon_side_checks(protocol, port):
    box = docker(network="BRIDGE", portMappings=[{"hostPort": 80}, {"containerPort": 80}])
    job = Converted(app(healthChecks=[{"protocol": protocol, "port": 80}], **box)).job
    assert job["health"]["port"] == port


@pytest.mark.parametrize(
    ("constraints", "allowed", "excluded"),
    [
        ([["r", "CLUSTER", "a.b+"]], "a.b+", "axb"),
        ([["r", "IS", "1.50"]], "1.5", "1.55"),
        ([["r", "LIKE", r"\[[ab]\]"]], "[a]", "a"),
        ([["r", "UNLIKE", "(?i)a"], ["r", "UNLIKE", "b"]], "B", "b"),
    ],
)
def test_constraints_select_the_same_agents(constraints, allowed, excluded):
    rules = parse_job(Converted(app(constraints=constraints)).job).task.rules
    assert not rules.mismatch({"r": allowed})
    assert rules.mismatch({"r": excluded})


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        *(
            ({key: {"a": "hunter2"}}, key)
            for key in ("secrets", "check", "ipAddress", "resourceLimits")
        ),
        ({"password": "hunter2"}, "password"),
        ({"args": ["hunter2"]}, "args"),
        ({"tty": True}, "tty"),
        ({"executor": "/bin/e"}, "executor"),
        ({"readinessChecks": [{}]}, "readinessChecks"),
        ({"acceptedResourceRoles": ["public"]}, "acceptedResourceRoles"),
        ({"env": {"A": {"secret": "s"}}}, "env.A.secret"),
        ({"env": {"A": "hunter2\0"}}, "env.A"),
        ({"env": {"a.b": "hunter2"}}, "env.a.b"),
        ({"env": ["A=hunter2"]}, "env"),
        ({"networks": [{"name": "n"}]}, "networks[0].mode"),
        ({"ports": [1], "portDefinitions": [{"port": 2}]}, "ports"),
        ({"healthChecks": [{}, {}]}, "healthChecks[1]"),
        ({"healthChecks": [{"port": 80}]}, "healthChecks[0].port"),
        ({"healthChecks": [{"portIndex": 1}]}, "healthChecks[0].portIndex"),
        ({"constraints": [["r", "CLUSTER"]]}, "constraints[0]"),
        ({"constraints": [["r", "LIKE", "(?!a).*"]]}, "constraints[0]"),
        ({"constraints": [["r", "LIKE", "[a-z&&[^b]]"]]}, "constraints[0]"),
        ({"constraints": [["r", "LIKE", "a.*"], ["r", "LIKE", ".*b"]]}, "constraints"),
        (
            {"container": {"volumes": [{"persistent": {"size": 1}}]}},
            "container.volumes[0].persistent",
        ),
        (
            {"container": {"volumes": [{"hostPath": "/a", "containerPath": "/a"}]}},
            "container.volumes",
        ),
        (docker(network="USER"), "container.docker.network"),
        (docker(credential={"secret": "hunter2"}), "container.docker.credential"),
        (
            docker(parameters=[{"key": "log-opt", "value": "hunter2"}]),
            "container.docker.parameters[0]",
        ),
        (docker(parameters=[{"key": "v", "value": "/a:/a:z"}]), "container.docker.parameters[0]"),
    ],
)
def test_unsupported_field_is_refused_without_secrets_unless_dropped(fields, field):
    refused, dropped = Converted(app(**fields)), Converted(app(**fields), field)
    assert refused.refused == [field]
    assert dropped.job
    assert field in dropped.warned
    assert "hunter2" not in refused.text + dropped.text


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"mem": 0}, "mem"),
        ({"backoffSeconds": 0}, "backoffSeconds"),
        ({"instances": 0, "upgradeStrategy": {"minimumHealthCapacity": 0.5}}, "upgradeStrategy"),
        (docker(image="registry.marathon.mesos:5000/shop"), "container.docker.image"),
        ({"cmd": "ping db.marathon.mesos"}, "cmd"),
        ({"uris": ["file:///etc/docker.tar.gz"]}, "uris[0]"),
        ({"constraints": [["hostname", "UNIQUE"]]}, "upgradeStrategy"),
        (docker(image="shop:${TAG}"), "container.docker.image"),
        (docker(portMappings=[{"containerPort": 80}]), "container.docker.portMappings"),
        ({"ports": [80], **docker(network="BRIDGE", portMappings=[{}])}, "ports"),
    ],
)
def test_field_that_may_not_work_as_before_gets_a_warning(fields, field):
    assert Converted(app(**fields)).warned == [field]


@pytest.mark.parametrize("name", ["container", "parameters", "docker.parameters[0]"])
def test_drop_keeps_the_accepted_parts_of_a_field(name):
    box = docker(parameters=[{"key": "link", "value": "b"}, {"key": "init"}])
    assert Converted(app(**box), name).job["docker"] == {"parameters": ["init="]}


def test_invalid_job_reports_every_source_field_despite_drop():
    content = {"id": "a b", "portDefinitions": [{"name": "!"}], "healthChecks": [{}], "role": "/"}
    assert sorted(Converted(content, "id").refused) == ["cmd", "id", "portDefinitions", "role"]


def test_docker_options_are_those_that_agents_accept():
    names = {*parameters._SUPPORTED, "env", "volume", "ulimit"}
    assert set(containers.OPTIONS) == names | {
        k for k, v in parameters._SHORT.items() if v in names
    }


def test_group_prefixes_names_and_passes_on_dependencies():
    assert {job["name"]: job.get("after") for job in Converted(sample("marathon-group")).jobs} == {
        "shop/front/web": ["shop/back/api", "shop/back/db"],
        "shop/back/api": ["shop/back/db"],
        "shop/back/db": None,
    }


def test_dependency_relative_to_the_group_is_used_if_only_it_exists():
    content = [app(id="/x/front/web", dependencies=["../db"]), app(id="/x/db")]
    assert Converted(content).job["after"] == ["x/db"]


def test_enforced_role_is_the_default_of_the_groups_apps():
    assert Converted({"id": "dev", "enforceRole": True, "apps": [app()]}).job["role"] == "dev"


@pytest.mark.parametrize(
    ("content", "field"),
    [
        ([app(), app(id="/a/")], "id"),
        ([app(dependencies=["b"]), app(id="b", dependencies=["a"])], "dependencies"),
        ([app(dependencies=["g"]), *(app(id=f"g/{n}") for n in range(33))], "dependencies"),
        ({"apps": [app()], "pods": [{"id": "p"}]}, "pods"),
        ({"id": "p", "containers": [{}], "scaling": {"instances": 1}}, "containers"),
        (app(cmd="x" * 65_000), "definition"),
    ],
)
def test_input_that_apply_could_not_accept_is_refused(content, field):
    assert Converted(content).refused == [field]


def test_http_check_is_kept_in_favour_of_a_tcp_check():
    same, other = (
        app(ports=[0, 0], healthChecks=[{"protocol": "TCP", "portIndex": n}, {"path": "/up"}])
        for n in (0, 1)
    )
    assert Converted(other).refused == ["healthChecks[0]"]
    for result in (Converted(same), Converted(other, "healthChecks")):
        assert result.job["health"]["http"] == "/up"
        assert "healthChecks[0]" in result.warned


def test_lone_readiness_check_becomes_a_check_that_never_kills():
    content = app(readinessChecks=[{"portName": "default", "path": "/ready"}])
    health = Converted(content).job["health"]
    assert (health["http"], health["failures"]) == ("/ready", 10**9)
    assert Converted(content | {"healthChecks": [{}]}).refused == ["readinessChecks"]


def test_pod_cannot_be_dropped():
    assert Converted({"id": "p", "containers": [{}]}, "containers").refused == ["containers"]


def test_persistent_volume_and_its_mount_become_a_declared_volume():
    job = Converted(app(id="shop/db", instances=3, **PERSISTENT)).job
    assert job["volume"] == {"id": "shop+db-{index}", "path": "/var/lib/data", "size": "100MB"}
    assert (job["update"]["surge"], job["update"]["unavailable"]) == (0, 1)
    assert (job["replace_after"], job.get("mounts")) == ("never", None)


@pytest.mark.parametrize("entry", [{"persistent": {"size": 1}}, {"hostPath": "pgdata/wal"}])
def test_second_volume_or_mount_of_a_part_is_refused(entry):
    box = PERSISTENT["container"]
    box = box | {"volumes": [*box["volumes"], {"containerPath": "more", **entry}]}
    assert Converted(app(container=box)).refused == ["container.volumes"]
