"""Test `after` between services and batch jobs."""

import pytest

from frameworks.jobs.cli.waiting import goal_of
from mesos_py.base.exit_codes import Exit
from mesos_py.errors import InvalidValue
from tests.kit.job_world.world import HTTP, World, batch, service

pytestmark = pytest.mark.long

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


def fill(world, run_s=200000, **fields):
    world.apply(batch(command=f"run_s={run_s}", instances=50, **fields))
    world.run_for(600)
    return world


def preempted(world):
    return len(world.launches("work")) - len(world.alive("work"))


@pytest.mark.parametrize("priority", [0, 5])
@pytest.mark.parametrize("gang", [False, True])
def test_chain_of_batch_jobs_inherits_the_rank_of_its_service(priority, gang):
    world = fill(World(1), priority=priority)
    world.apply(batch("dump", gang=gang))
    world.apply(batch("migrate", after="dump"))
    world.run_for(100)
    assert not world.launches("dump")
    world.apply(service(after="migrate", priority=priority + 1))
    world.fail_over()
    world.until(lambda: world.alive("web"), within_s=600)

    world.post("dump", "start")
    world.run_for(600)
    assert len(world.launches("dump")) == 1


def test_migration_for_a_ready_service_takes_the_next_free_cpu_without_preempting(stack):
    fill(stack, run_s=1000)
    release(stack, "m2 run_s=5", "v2")
    stack.run_for(300)
    assert not preempted(stack)
    stack.until(lambda: stack.commands("web") == ["v2"])


def test_awaited_batch_jobs_do_not_preempt_each_other():
    world = fill(World(1, 1))
    for name in "ab":
        world.apply(batch(name, "run_s=200"))
    world.apply(service(after=["a", "b"], priority=1))
    world.until(lambda: world.alive("web"), within_s=900)
    assert len(world.launches("a")) == len(world.launches("b")) == 1


def test_migration_does_not_preempt_its_database():
    world = World(1, 1)
    world.deploy(DB)
    world.apply(batch("migrate", after="db"))
    world.apply(service(after="migrate", priority=10))
    world.run_for(600)
    assert world.launches() == world.alive("db")


@pytest.mark.parametrize("cause", ["other user", "deleted"])
def test_batch_job_inherits_nothing_from_a_foreign_or_deleted_service(cause):
    world = fill(World(1))
    world.apply(batch("migrate", schedule={"every": "60s"}))
    world.apply(service(after="migrate", **({"user": "bob"} if cause == "other user" else {})))
    world.run_for(5)
    if cause == "deleted":
        world.delete("web")
    world.run_for(600)
    assert not preempted(world)


@pytest.fixture
def rolled_back(stack):
    release(stack, "m2 run_s=5 code=1", "v2")
    stack.finish_run("migrate")
    stack.post("web", "rollback")
    stack.finish_update()
    return stack


@pytest.mark.parametrize("migration", ["failed", "rolled back", "deleted"])
def test_restart_of_the_stable_version_waits_for_no_migration(rolled_back, migration):
    if migration == "rolled back":
        rolled_back.post("migrate", "rollback")
    elif migration == "deleted":
        rolled_back.delete("migrate")
    rolled_back.post("web", "restart")
    assert rolled_back.finish_update() == "complete"
    assert len(rolled_back.launches("web")) == 2


def test_restart_does_not_let_a_new_version_skip_its_migration(rolled_back):
    rolled_back.apply(service(command="v2", after="migrate"))
    rolled_back.post("web", "restart")
    rolled_back.run_for(100)
    assert rolled_back.commands("web") == ["v1"]


def test_apply_runs_a_rolled_back_migration_once(rolled_back):
    rolled_back.post("migrate", "rollback")
    for _ in range(2):
        assert rolled_back.apply(batch("migrate", "m1 run_s=5", after="db"))["run"] == 3
        assert rolled_back.finish_run("migrate")["state"] == "succeeded"


def test_delete_warns_about_template_readers_but_not_about_jobs_being_deleted(stack):
    stack.deploy(service("leaving", after="db", drain="60s", **HTTP))
    for name, function in (("one", "endpoint"), ("all", "endpoints")):
        stack.apply(service(name, templates=[{"path": "c", "text": f"{{{{ {function}('db') }}}}"}]))
    stack.delete("leaving")
    assert sorted(stack.delete("db")["warnings"]) == [
        "job 'all' reads this job's endpoints in template 'c'",
        "job 'migrate' names this job in after",
        "job 'one' reads this job's endpoints in template 'c', so its new tasks will wait",
    ]
    assert "leaving" in stack.names()


def test_drain_treats_an_awaited_migration_as_batch_work(stack):
    release(stack, "m2 run_s=500", "v2")
    stack.run_for(5)
    stack.alive("migrate")[0].exit(1)
    stack.finish_run("migrate")
    stack.post("migrate", "start")
    stack.run_for(5)
    [task] = stack.alive("migrate")
    stack.drain(task.host, 3600)
    stack.until(lambda: stack.is_drained(task.host), within_s=520)
    assert task.signals == []
    stack.until(lambda: stack.commands("web") == ["v2"], within_s=900)
