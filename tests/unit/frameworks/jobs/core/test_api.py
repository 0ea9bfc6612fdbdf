"""Test conditional and repeated requests, dry runs, secrets and permissions."""

import pytest

from mesos_py.errors import Conflict, Forbidden, InvalidValue, NotFound
from mesos_py.security.authorization import grants
from mesos_py.security.authorization.actions import Action
from tests.kit.job_world.definitions import FULL_SERVICE, SECRETS, WITH_SECRETS
from tests.kit.job_world.invariants import SECRET
from tests.kit.job_world.world import HTTP, World, batch, service

pytestmark = pytest.mark.long

ANN = grants.user_grants("ann", ["ads"], ["ann"])
BOB = grants.user_grants("bob", ["*"], ["bob"])
ANNS_JOB = service(role="ads", user="ann", **HTTP)
CHANGES = {
    "apply": lambda world: world.apply(ANNS_JOB | {"command": "v2"}),
    "dry run": lambda world: world.apply(ANNS_JOB, dry_run=True),
    "scale": lambda world: world.post("web", "scale", instances=2),
    "restart": lambda world: world.post("web", "restart"),
    "rollback": lambda world: world.post("web", "rollback", version=1),
    "start": lambda world: world.post("web", "start"),
    "promote": lambda world: world.post("web", "promote"),
    "stop": lambda world: world.post("web", "stop"),
    "delete": lambda world: world.delete("web"),
}


def secured(bob=BOB):
    world = World(1, authenticate_frameworks=True)
    world.set_acls(admin=grants.ADMIN, ann=ANN, bob=bob)
    world.principal = "ann"
    world.deploy(ANNS_JOB)
    return world


def test_if_version_refuses_a_stale_change():
    world = World()
    world.apply(service(), if_version=0)
    world.post("web", "scale", instances=2, if_version=1)

    for stale in (0, 1):
        with pytest.raises(Conflict):
            world.apply(service(command="v2"), if_version=stale)


def test_repeated_request_id_returns_the_same_run_after_a_failover():
    world = World()
    world.apply(batch(paused=True))
    world.post("work", "start", request_id="once")
    world.post("work", "start")

    world.fail_over()

    assert world.post("work", "start", request_id="once")["run"] == 1
    assert len(world.runs()) == 2


def test_repeated_apply_is_no_conflict_and_has_every_key():
    world = World()

    first, second = (world.apply(service(), if_version=0, request_id="once") for _ in range(2))

    assert (second.keys(), second["version"], second["created"]) == (first.keys(), 1, True)


def test_type_of_a_job_cannot_change():
    world = World()
    world.apply(service())

    with pytest.raises((Conflict, InvalidValue), match="type"):
        world.apply(batch("web"))


def test_dry_run_reports_the_difference_restarts_and_misfits_and_stores_nothing():
    world = World()
    world.deploy(service(instances=2))
    world.run_for(100)
    before = dict(world.shell.records)

    change = world.apply(service(instances=4, cpus=4), dry_run=True)
    world.run_for(100)

    assert {"field": "instances", "old": 2, "new": 4} in change["diff"]
    assert (change["restarts"], change["unplaced"]) == (2, 1)
    assert "4 CPUs" in change["unplaced_reason"]
    assert (world.shell.records, len(world.launches())) == (before, 2)


def test_dry_run_of_a_first_job_leaves_nothing_behind():
    world = World()

    assert world.apply(service(instances=13), dry_run=True)["unplaced"] == 1
    world.run_for(600)

    assert (world.names(), world.core.cluster.frameworks) == ([], {})


def test_bridged_container_maps_and_checks_its_container_port():
    world = World(0)
    world.add_host(4, "licenses:2", rack="a")

    assert world.deploy(FULL_SERVICE, secrets=SECRETS) == "complete"

    info = world.alive()[0].info
    (mapping,) = info.container.docker.port_mappings
    assert mapping.host_port == world.endpoints()[0]["port"]
    assert mapping.container_port == info.health_check.http.port == 8080
    assert not world.apply(world.definition("shop/web"))["changed"]


def test_secrets_reach_the_task_and_are_kept_if_omitted():
    world = World()
    world.deploy(service(**WITH_SECRETS), secrets=SECRETS)
    world.fail_over()

    world.deploy(service(command="v2", **WITH_SECRETS))

    (process,) = world.alive()
    assert process.env["TOKEN"] == SECRET
    assert process.info.container.volumes[0].source.secret.value.data == SECRET.encode()


def test_new_secret_value_restarts_instances_and_is_not_shown():
    world = World()
    world.deploy(service(**WITH_SECRETS), secrets=SECRETS)

    change = world.apply(service(**WITH_SECRETS), secrets={"env": {"TOKEN": SECRET + "2"}})

    assert (change["restarts"], len(change["diff"])) == (1, 1)


@pytest.mark.parametrize(
    "secrets",
    [
        {},
        SECRET,
        {"TOKEN": SECRET},
        SECRETS | {"env": [SECRET]},
        SECRETS | {"env": {"TOKEN": [SECRET]}},
        SECRETS | {"env": {"TOKEN": SECRET + "\0"}},
        SECRETS | {"env": {"TOKEN": SECRET + "\ud800"}},
        SECRETS | {"env": {"TOKEN": SECRET, "OTHER": SECRET}},
        SECRETS | {"files": {"keys/api": SECRET}},
    ],
)
def test_error_about_secrets_does_not_contain_them(secrets):
    with pytest.raises(InvalidValue) as raised:
        World(0).apply(service(**WITH_SECRETS), secrets=secrets)

    assert SECRET not in f"{raised.value} {raised.value.value}"


@pytest.mark.parametrize(
    ("fields", "action"),
    [
        ({"role": "other"}, "register_frameworks"),
        ({"user": "root"}, "run_tasks"),
        ({"image": "a", "docker": {"privileged": True}}, "run_privileged_containers"),
        ({"image": "a", "mounts": ["/etc:/host"]}, "mount_host_paths"),
    ],
)
@pytest.mark.parametrize("editor", ["ann", "admin"])
def test_job_cannot_exceed_its_owners_permissions(fields, action, editor):
    world = secured()
    world.principal = editor

    with pytest.raises(Forbidden, match=action):
        world.apply(ANNS_JOB | fields)


def test_other_tenant_can_neither_see_nor_change_a_job():
    world = secured()
    world.principal, before = "bob", dict(world.shell.records)

    assert world.request("GET", "/jobs")["jobs"] == []
    assert world.request("GET", "/endpoints")["endpoints"] == []
    for suffix in ("", ":history", ":export"):
        with pytest.raises(NotFound):
            world.request("GET", "/jobs/web" + suffix)
    for change in CHANGES.values():
        with pytest.raises((Forbidden, NotFound, Conflict)):
            change(world)
    assert world.shell.records == before


def test_editor_without_launch_permissions_can_only_stop_and_delete():
    actions = Action.TEARDOWN_FRAMEWORKS, Action.VIEW_FRAMEWORKS, Action.VIEW_TASKS
    world = secured(bob=BOB | dict.fromkeys(actions))
    world.principal = "bob"

    for name, change in CHANGES.items():
        if name in ("stop", "delete"):
            change(world)
        else:
            with pytest.raises(Forbidden):
                change(world)


def test_edit_by_an_administrator_keeps_the_owner_and_is_audited():
    world = secured()
    world.principal = "admin"

    world.deploy(service(command="v2"), defaults={"role": "*", "user": "root"})

    (framework,) = world.core.cluster.frameworks.values()
    assert (framework.info.principal, world.alive()[0].spec.user) == ("ann", "ann")
    assert world.history()["versions"][0]["author"] == "admin"
    assert any(each["principal"] == "admin" and "web" in each.values() for each in world.audit)


@pytest.mark.parametrize(
    "action", [Action.RUN_TASKS, Action.REGISTER_FRAMEWORKS, Action.WATCH_CELL_STATE]
)
@pytest.mark.parametrize("fails_over", [False, True])
def test_withdrawn_permission_blocks_launches_until_it_returns(action, fails_over):
    world = secured()
    world.set_acls(ann={key: value for key, value in ANN.items() if key is not action})
    if fails_over:
        world.fail_over()

    world.alive()[0].exit(1)
    world.run_for(30)
    assert world.alive() == []
    assert str(action) in world.wait_reason()

    world.set_acls(ann=ANN)
    world.until(world.alive, within_s=90)


def test_withdrawn_permission_fails_no_index_and_stops_no_instance():
    world = secured()
    job = ANNS_JOB | {"instances": 2, "update": {"surge": 0, "unavailable": 1}}
    world.deploy(job)
    world.apply(job | {"command": "v2"})
    world.apply(batch(role="ads", user="ann", instances=3, parallel=1))
    world.run_for(8)

    world.set_acls(ann=ANN | {Action.RUN_TASKS: ["other"]})
    world.run_for(60)
    assert world.commands() == ["v1", "v2"]

    world.set_acls(ann=ANN)
    assert (world.finish_run()["state"], world.finish_update()) == ("succeeded", "complete")


def test_restart_that_crashes_between_its_writes_is_not_repeated():
    world = World(1, checked=False)
    world.apply(service(command="run_s=0.1 code=1", instances=40, cpus=0.1, mem=1))
    world.run_for(0.5)

    world.shell.crash_at = world.shell.effects + 1

    assert world.post("web", "restart")["version"] == 2
