"""Test storage limits, restored registries and removed frameworks."""

import pytest

from mesos_py.errors import InvalidValue, TooLarge
from tests.kit.job_world.scenarios import check_deletion
from tests.kit.job_world.world import World, batch, service

pytestmark = pytest.mark.long

PADDING = {f"PAD{number}": "x" * 1000 for number in range(58)}


def restore(world, records):
    world.fail_over()
    world.shell.records = records
    world.invariants.forget_jobs()
    world.run_for(90)


def fill(world):
    for number in range(1000):
        world.apply(batch(f"{world.principal}/{number}", paused=True, env=PADDING))


@pytest.mark.extended
def test_thousand_jobs_have_small_records_and_survive_a_failover():
    world = World(20, cpus=50, checked=False)
    for number in range(1000):
        world.apply(service(f"web{number}"))
    world.run_for(20)

    world.fail_over()
    world.run_for(60)

    assert max(map(len, world.shell.records.values())) < 4096
    assert len(world.alive()) == len(world.launches()) == 1000


def test_definition_above_64_kb_with_its_secrets_is_refused():
    world = World(0)

    with pytest.raises((TooLarge, InvalidValue)):
        world.apply(service(env=PADDING, secret_env=["A"]), secrets={"env": {"A": "x" * 8000}})

    assert world.shell.records == {}


@pytest.mark.parametrize(
    ("owner", "limit_mb"), [("ann", 8), pytest.param(None, 32, marks=pytest.mark.extended)]
)
def test_full_storage_refuses_growth_but_jobs_still_run_shrink_and_end(owner, limit_mb):
    world = World(checked=False)
    world.principal = owner
    world.deploy(service(instances=3, env=PADDING))
    world.deploy(service(command="v2", instances=3, env=PADDING))

    with pytest.raises(TooLarge):
        fill(world)
    assert 0.8 < sum(map(len, world.shell.records.values())) / (limit_mb << 20) <= 1

    world.post("web", "rollback")
    world.post("web", "scale", instances=2)
    world.apply(service(instances=1, env=PADDING))
    world.finish_update()
    assert world.commands() == ["v1"]
    assert len(world.history()["versions"]) <= 3
    world.post("web", "stop")
    world.delete("web")
    world.run_for(1)
    assert world.apply(service("next", env=PADDING))["created"]


def test_restored_registry_lists_unknown_tasks_as_orphans_and_kills_none():
    world = World()
    world.deploy(service())
    backup = dict(world.shell.records)
    world.post("web", "scale", instances=2)
    world.deploy(service("newer"))
    _, *unknown = world.launches()

    restore(world, backup)
    assert world.orphans() == {each.task_id for each in unknown}

    world.delete("web")
    unknown[0].exit(0)
    restore(world, world.shell.records)
    world.run_for(600)
    assert world.alive() == unknown[1:]
    assert world.orphans() == {unknown[1].task_id}


def test_restored_registry_reuses_no_task_id():
    world = World()
    world.deploy(service())
    backup = dict(world.shell.records)
    world.deploy(service(command="v2"))

    restore(world, backup)

    assert world.commands() == ["v1", "v2"]


def test_lost_registry_kills_nothing():
    world = World()
    world.deploy(service())

    restore(world, {})
    world.deploy(service())
    world.delete("web")
    world.run_for(600)

    assert world.alive() == world.launches()[:1]


@pytest.mark.parametrize("is_down", [False, True])
def test_teardown_stops_the_frameworks_jobs_and_start_takes_a_new_id(is_down):
    world = World()
    world.apply(batch(command="forever", schedule={"every": "5s"}))
    world.deploy(service())
    world.deploy(service("other", role="other"))
    (old_id,) = world.status()["framework_ids"]

    if is_down:
        world.shell.crash()
    world.teardown(old_id)
    world.run_for(30)
    assert world.status()["state"] == world.status("work")["state"] == "stopped"
    assert [each.job for each in world.alive()] == ["other"]

    world.post("web", "start")
    (process,) = world.until(lambda: world.alive("web"))
    assert process.spec.framework_id != old_id


def test_task_whose_agent_missed_the_teardown_is_killed_after_a_failover():
    world = World()
    world.deploy(service(instances=2))
    process = world.alive()[0]
    process.host.partition()
    world.teardown(process.spec.framework_id)
    world.run_for(30)

    world.fail_over()
    world.run_for(100)
    process.host.heal()
    world.run_for(10)

    assert world.alive() == []
    check_deletion(world)


def test_job_with_many_uploads_runs_and_versions_is_written_in_small_parts():
    world = World(0, checked=False)
    uris = [f"upload:{number:064x}" for number in range(40)]

    for number in range(21):
        world.apply(batch(command=f"v{number}", uris=uris))

    check_deletion(world)


def test_newer_format_is_refused():
    world = World(0)
    world.shell.records["jobs/format"] = b"99"

    with pytest.raises(InvalidValue, match="upgrade"):
        world.shell.load()


def test_instances_that_are_not_running_count_against_storage():
    world = World(0, checked=False)
    world.principal = "ann"
    for name in ("a", "b"):
        world.apply(service(name, instances=10_000))
        world.post(name, "stop")
    world.apply(service())

    with pytest.raises(TooLarge):
        world.post("web", "scale", instances=10_000)
