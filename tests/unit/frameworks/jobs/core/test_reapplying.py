"""Test that an unchanged file changes nothing, and that a reply says when a change applies."""

import pytest

from mesos_py.security.authorization.grants import user_grants
from tests.kit.job_world.world import World, batch, service

pytestmark = pytest.mark.long

ANN = {"role": "a", "user": "ann"}
BOB = {"role": "b", "user": "bob"}
DAILY = {"cron": "@daily"}


def runs_as(world, name="web"):
    return {key: world.status(name)[key] for key in ANN}


@pytest.mark.parametrize("job", [service("web"), batch("web", "forever")])
@pytest.mark.parametrize("principals", [(None, None), ("ci", "ci"), ("ann", "bob"), (None, "bob")])
def test_same_file_with_other_defaults_changes_nothing(job, principals):
    world = World()
    world.principal = principals[0]
    world.apply(job, defaults=ANN)
    world.run_for(15)

    world.principal = principals[1]
    change = world.apply(job, defaults=BOB)
    world.run_for(15)

    assert (change["changed"], runs_as(world), len(world.launches())) == (False, ANN, 1)


def test_changed_file_of_a_colleague_keeps_the_role_and_user():
    world = World()
    world.deploy(service(), defaults=ANN)

    world.deploy(service(command="v2"), defaults=BOB)

    assert runs_as(world) == ANN


def test_removing_the_user_from_the_file_selects_the_submitters():
    world = World()
    world.deploy(service(user="db"), defaults=ANN)

    world.deploy(service(), defaults=BOB)

    assert runs_as(world) == {"role": "a", "user": "bob"}


@pytest.mark.parametrize("cause", ["changed file", "no rights"])
def test_job_without_an_owner_is_adopted_if_it_changes_or_cannot_launch(cause):
    world = World(checked=False)
    world.deploy(service(), defaults=ANN)
    if cause == "no rights":
        actions = user_grants("bob", ["b"], ["bob"])
        world.set_acls(bob=dict.fromkeys(actions))

    world.principal = "bob"
    world.apply(service(command="v2" if cause == "changed file" else "v1"), defaults=BOB)

    assert (world.status()["owner"], runs_as(world)) == ("bob", BOB)


def test_restoring_a_version_restores_its_default_user():
    world = World()
    world.deploy(service(), defaults=ANN)
    world.deploy(service(user="db"))

    world.post("web", "rollback")

    assert runs_as(world) == ANN


def test_new_source_of_a_secret_is_stored_without_a_restart():
    world, secrets = World(), {"files": {"key": "YQ=="}}
    world.deploy(service(secret_files={"key": "old.key"}), secrets=secrets)

    change = world.apply(service(secret_files={"key": "new.key"}), secrets=secrets)

    assert (change["restarts"], world.definition()["secret_files"]) == (0, {"key": "new.key"})


@pytest.mark.parametrize("canary", [1, 2])
def test_apply_during_a_canary_does_not_count_the_restarts_of_the_running_update(canary):
    def web(command, canary):
        return service(command=command, instances=3, update={"canary": canary, "promote": "manual"})

    world = World()
    world.deploy(web("v1", 1))
    assert world.apply(web("v2", 1))["restarts"] == 3
    world.run_for(15)

    assert world.apply(web("v2", canary))["restarts"] == 0
    assert world.apply(web("v3", canary))["restarts"] == 3


@pytest.mark.parametrize(
    ("job", "change", "warning"),
    [
        (service(), {"priority": 5}, "priority: applies to new tasks; 1 running task keeps"),
        (service(), {"labels": {"a": "b"}}, "until `job restart`, but discovery shows"),
        (service(), {"spread": []}, "spread: applies to new tasks"),
        (service(instances=3), {"update": {"unavailable": 1}}, "preemption once a task starts"),
        (batch(), {"timeout": "1h", "pausable": False}, "pausable, timeout: applies to new tasks"),
        (batch(), {"preemptible": True}, "preemptible: applies to new tasks"),
        (batch(), {"paused": True}, "paused: run 1 continues"),
        (batch(schedule=DAILY), {"cpus": 2}, "run 1 continues with version 1; the next run"),
        (batch(schedule=DAILY), {"instances": 2}, "run 1 continues with version 1; the next run"),
        (service(), {"kill_grace": "1s"}, "the earlier ones on a preemption"),
    ],
)
@pytest.mark.parametrize("dry_run", [False, True])
def test_change_that_running_tasks_do_not_get_is_named(job, change, warning, dry_run):
    world = World()
    world.apply(job)
    if "schedule" in job:
        world.post(job["name"], "start")
    world.run_for(1)

    (text,) = world.apply(job | change, dry_run=dry_run)["warnings"]

    assert warning in text


@pytest.mark.parametrize(
    ("job", "change"),
    [
        (service(), {"priority": 5, "command": "v2"}),
        (service(), {"drain": "1s"}),
        (batch(), {"retries": 2, "parallel": 1}),
    ],
)
def test_change_that_takes_effect_at_once_gives_no_warning(job, change):
    world = World()
    world.apply(job)
    world.run_for(1)

    assert world.apply(job | change)["warnings"] == []


def test_undoing_a_change_that_no_task_got_gives_no_warning():
    world = World()
    for job in (service(), service(priority=5)):
        world.deploy(job)

    assert world.post("web", "rollback")["warnings"] == []


def test_more_retries_reach_the_active_run():
    world = World()
    world.apply(batch(command="run_s=5 code=1"))
    world.run_for(1)

    world.apply(batch(command="run_s=5 code=1", retries=2))

    assert (world.finish_run()["run"], len(world.launches())) == (1, 3)


def test_apply_that_replaces_a_run_is_not_reported_as_unchanged():
    world = World()
    world.apply(batch())
    world.finish_run()
    world.apply(batch(command="forever"))
    world.post("work", "rollback")
    world.run_for(1)

    change = world.apply(batch())

    assert (change["changed"], change["run"], change["restarts"]) == (True, 3, 1)


def test_unchanged_file_does_not_run_a_rolled_back_batch_job_that_no_service_follows():
    world = World(1)
    for command in ("v1 run_s=1", "v2 run_s=1"):
        world.apply(batch(command=command))
        world.finish_run()
    world.post("work", "rollback")

    world.apply(batch(command="v1 run_s=1"))

    assert len(world.runs()) == 2
