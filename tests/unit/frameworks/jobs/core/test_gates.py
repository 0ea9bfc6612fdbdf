"""Test `after` between services and batch jobs."""

import pytest

from frameworks.jobs.cli.waiting import goal_of
from mesos_py.base.exit_codes import Exit
from mesos_py.errors import InvalidValue
from tests.kit.job_world.world import HTTP, World, batch, service

DB = service("db", "db healthy_s=20", **HTTP)


def release(world, migration, command):
    world.apply(batch("migrate", migration, after="db"))
    return world.apply(service(command=command, after="migrate"))


@pytest.fixture
def stack():
    world = World()
    world.apply(DB)
    release(world, "m1 run_s=5", "v1")
    assert world.finish_update() == "complete"
    return world


def test_stack_starts_in_order(stack):
    db, migration, web = stack.launches()
    assert db.started_s + 20 <= migration.launched_s < migration.ended_s <= web.launched_s
    assert web.launched_s < migration.ended_s + 1
    assert stack.shell.records["jobs/format"] == b"5"


def test_old_instances_restart_until_the_new_migration_succeeds(stack):
    release(stack, "m2 run_s=100", "v2")
    stack.run_for(10)
    stack.fail_over()
    stack.alive("web")[0].exit(1)
    stack.run_for(60)
    assert stack.commands("web") == ["v1"]
    assert "job 'migrate' has not finished run 2" in stack.wait_reason()
    assert stack.finish_update() == "complete"
    assert stack.commands("web") == ["v2"]


def test_failed_migration_ends_waits_and_a_corrected_one_resumes_the_update(stack):
    changes = [
        release(stack, "m2 run_s=5 code=1", "v2"),
        stack.apply(service("proxy", after="web")),
        stack.apply(batch("smoke", after="web")),
    ]
    stack.finish_run("migrate")
    for change in changes:
        progress = goal_of(change)(stack.status(change["name"]))
        assert progress.code == Exit.NEGATIVE
        assert "job 'migrate' failed in run 2" in progress.text
    assert stack.commands("web") == ["v1"]
    change = release(stack, "m3 run_s=5", "v2")
    assert goal_of(change)(stack.status()).code is None
    assert stack.finish_run("smoke")["state"] == "succeeded"
    assert stack.commands("web") == ["v2"]


def test_unchanged_migration_does_not_run_again(stack):
    for number in range(12):
        stack.apply(batch("migrate", "m1 run_s=5", after="db", labels={"n": str(number)}))
    release(stack, "m1 run_s=5", "v2")
    assert stack.finish_update() == "complete"
    assert len(stack.launches("migrate")) == 1


def test_success_of_an_older_migration_does_not_count(stack):
    stack.apply(batch("migrate", "m2 run_s=5", paused=True))
    stack.apply(service(command="v2", after="migrate"))
    stack.run_for(100)
    assert "has not run version 2" in stack.wait_reason()


def test_batch_job_applied_before_its_service_runs_once():
    world = World()
    world.apply(batch(after="db"))
    world.run_for(10)
    world.deploy(DB)
    world.run_for(10)
    world.delete("db")
    world.until(lambda: world.names() == ["work"])
    world.deploy(DB)
    world.run_for(100)
    assert [run["state"] for run in world.runs()] == ["succeeded"]


@pytest.mark.parametrize("trigger", ["schedule", "start", "parent"])
def test_run_launches_only_once_its_service_is_ready(stack, trigger):
    stack.post("db", "stop")
    if trigger == "schedule":
        stack.apply(batch(after="db", schedule={"every": "90s"}))
    elif trigger == "parent":
        stack.apply(batch(after=["db", "migrate"]))
    else:
        stack.apply(batch(after="db", paused=True))
        assert "the new run waits for it" in stack.post("work", "start")["warnings"][0]
    stack.run_for(100)
    assert stack.wait_reason("work") == "after: job 'db' is not ready"
    assert not stack.launches("work")
    stack.post("db", "start")
    assert stack.finish_run()["state"] == "succeeded"


def test_scheduled_run_does_not_wait_for_a_promotion(stack):
    stack.apply(DB | {"command": "db2", "update": {"canary": 1, "promote": "manual"}})
    stack.apply(batch(after="db", schedule={"every": "60s"}))
    stack.run_for(70)
    assert stack.runs()[0]["state"] == "succeeded"


def test_cycles_and_scheduled_children_of_batch_jobs_are_refused(stack):
    with pytest.raises(InvalidValue, match="forms a cycle"):
        stack.apply(DB | {"after": "migrate"})
    with pytest.raises(InvalidValue, match="can wait only for services"):
        stack.apply(batch(after="migrate", schedule={"every": "60s"}))
