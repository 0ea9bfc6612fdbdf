"""Jobs with set-up steps and sidecars."""

import json
import tomllib

import pytest

from frameworks.jobs.cli.toml_output import as_toml
from frameworks.jobs.core.spec.task import parse_task
from mesos_py.errors import InvalidValue
from tests.kit.job_world.marathon import Marathon
from tests.kit.job_world.world import HTTP, World, service

STEP = {"name": "init", "command": ["init", "db"], "env": {"A": "b"}, "timeout": "1m"}
SIDECAR = {"name": "logs", "command": "ship", "kill_signal": "HUP"}
POD = service(setup=[STEP], sidecars=[SIDECAR])


@pytest.fixture
def world():
    return World(1, checked=False)


@pytest.fixture
def host(world):
    return next(iter(world.hosts.values()))


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"setup": [{"command": "x"}]}, "setup[0].name"),
        ({"setup": [{"name": "a"}], "image": "app"}, "setup[0].command"),
        ({"setup": [STEP | {"name": "../a"}]}, "setup[0].name"),
        ({"setup": [STEP | {"name": "main"}]}, "setup[0].name"),
        ({"setup": [STEP | {"name": "logs"}]}, "sidecars[0].name"),
        ({"setup": [STEP | {"timeout": "0s"}]}, "setup[0].timeout"),
        ({"setup": [STEP | {"env": {"MESOS_PY_JOB": "x"}}]}, "setup[0].env"),
        ({"sidecars": [SIDECAR | {"kill_signal": "NO"}]}, "sidecars[0].kill_signal"),
        ({"image": "app", "docker": {"privileged": True}}, "docker.privileged"),
        ({"sidecars": [SIDECAR | {"before": "absent"}]}, "sidecars[0].before"),
        ({"registry_config": "config.json"}, "registry_config"),
    ],
)
def test_invalid_entry_is_refused_with_its_field(fields, field):
    with pytest.raises(InvalidValue) as raised:
        parse_task(POD | fields)

    assert raised.value.field == field


def test_entries_survive_an_export_and_show_in_the_diff(world):
    world.apply(POD)

    assert not world.apply(tomllib.loads(as_toml(world.definition())))["diff"]
    assert "ship2" in str(world.apply(POD | {"sidecars": [SIDECAR | {"command": "ship2"}]})["diff"])


def test_own_image_needs_runc_and_may_have_a_login(world, host):
    host.advertise_runtimes("docker")
    job = service(sidecars=[{"name": "logs", "image": "shipper"}], registry_config="config.json")

    world.apply(job, secrets={"registry_config": json.dumps({"auths": {"r": {"auth": "x"}}})})

    world.until(lambda: "no image support through runc" in world.wait_reason())


def test_service_is_ready_only_while_its_main_command_runs(world, host):
    world.apply(POD)
    world.run_for(5)
    host.report_progress(wait_reason="running set-up step 'init'")
    world.until(lambda: "running set-up step 'init'" in world.wait_reason())
    assert not world.status()["tasks"][0]["ready"]

    host.report_progress(has_main_started=True)
    world.until(lambda: world.status()["tasks"][0]["ready"])

    host.report_progress(has_main_started=True, has_main_ended=True)
    world.until(lambda: not world.status()["tasks"][0]["ready"])


def test_status_shows_a_sidecar_crash_also_after_a_failover(world, host):
    world.apply(POD)
    world.run_for(5)
    host.report_progress(has_main_started=True, sidecar_exits="crashed")
    world.until(lambda: world.status()["tasks"][0]["message"] == "crashed")

    world.fail_over()
    world.run_for(30)

    assert world.status()["tasks"][0]["message"] == "crashed"


def test_marathon_edit_keeps_the_steps_and_sidecars():
    world = Marathon(0)
    world.apply(POD)

    world.put({"cpus": 2}, "web", force=True)

    assert (world.definition()["setup"], world.definition()["sidecars"]) == ([STEP], [SIDECAR])


def test_status_shows_both_a_failing_health_check_and_a_sidecar_crash(world, host):
    health = {"http": "/", "grace": "5m"}
    world.apply(POD | HTTP | {"command": "v1 healthy_s=999", "health": health})
    world.run_for(5)
    host.report_progress(has_main_started=True)
    world.until(lambda: "has not passed yet" in world.wait_reason())

    host.report_progress(has_main_started=True, sidecar_exits="crashed")
    world.until(lambda: "crashed" in world.status()["tasks"][0]["message"])

    assert "has not passed yet" in world.status()["tasks"][0]["message"]


@pytest.mark.parametrize(("exits", "outcome"), [(1, "complete"), (3, "rolled_back")])
def test_update_fails_only_if_a_sidecar_keeps_exiting(world, host, exits, outcome):
    world.deploy(service())
    [old] = world.alive()
    world.apply(POD)
    world.run_for(5)
    host.report_progress(has_main_started=True, running_sidecars=1)

    for number in range(exits):
        host.report_progress(has_main_started=True, sidecar_exits=f"exit {number}")
        world.run_for(20)
        assert old.serving
    host.report_progress(has_main_started=True, sidecar_exits=f"exit {number}", running_sidecars=1)

    assert world.finish_update() == outcome


def test_sidecar_exits_before_the_server_is_ready_do_not_fail_the_update(world, host):
    world.apply(POD | HTTP | {"command": "v1 healthy_s=70"})
    for number in range(6):
        world.run_for(10)
        host.report_progress(has_main_started=True, sidecar_exits=f"exit {number}")
    world.run_for(30)

    host.report_progress(has_main_started=True, sidecar_exits="exit 5", running_sidecars=1)

    assert world.finish_update() == "complete"
