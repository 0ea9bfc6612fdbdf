"""Test that jobs neither restart nor repeat work after a registry is restored or accepted."""

from contextlib import contextmanager

import pytest

from frameworks.jobs.cli import display
from frameworks.jobs.core.state.rewind import UNKNOWN_RESULT
from tests.kit.job_world.rewinds import RewindWorld
from tests.kit.job_world.world import HTTP, batch, service, system

pytestmark = pytest.mark.long


@pytest.fixture
def world():
    return RewindWorld()


@contextmanager
def undisturbed(world):
    """Check that no task starts or ends in the block, or after the next failover."""
    before = world.launches(), world.alive()
    yield
    world.fail_over()
    world.run_for(120)
    assert (world.launches(), world.alive()) == before
    assert not world.identity.is_suspect


def addresses(world):
    return {(e["task_id"], e["name"], e["host"], e["port"]) for e in world.endpoints()}


@pytest.mark.parametrize("job", [service(instances=3), system("web")], ids=["service", "system"])
def test_job_adopts_the_instances_that_started_after_a_reboot(world, job):
    world.deploy(job | HTTP | {"ports": [{"name": "http"}, {"name": "admin"}]})
    backup = world.snapshot()
    world.reboot_all()
    before = addresses(world)

    with undisturbed(world):
        world.replace_registry()
        world.restore(backup)

    status = world.status()
    assert (status["ready"], status["failures"], status["waits"]) == (3, 0, [])
    assert "warning" not in status
    assert (addresses(world), world.orphans()) == (before, set())


@pytest.mark.parametrize("effects", range(6))
def test_adoption_survives_a_crash_of_the_scheduler(world, effects):
    world.deploy(service(instances=24, cpus=0.1))
    backup = world.snapshot()
    world.reboot_all()

    with undisturbed(world):
        world.shell.crash_at = world.shell.effects + effects
        world.restore(backup)

    assert world.status()["ready"] == 24


@pytest.mark.parametrize("change", [{"command": "v2"}, {"role": "other"}, {"ports": []}])
def test_instances_of_a_newer_version_are_adopted_with_a_warning(world, change):
    job = service(instances=2, ports=[{"name": "http"}])
    world.deploy(job)
    backup = world.snapshot()
    world.deploy(job | change)
    before = addresses(world)

    with undisturbed(world):
        world.restore(backup)

    assert "2 adopted instances may run a newer version" in world.status()["warning"]
    assert addresses(world) == before
    assert world.deploy(job | {"command": "v3"}) == "complete"
    assert world.commands() == ["v3", "v3"]
    assert "warning" not in world.status()


def test_rollback_since_the_backup_is_not_undone(world):
    world.deploy(service())
    world.deploy(service(command="v2"))
    backup = world.snapshot()
    world.post("web", "rollback")
    world.finish_update()

    with undisturbed(world):
        world.restore(backup)


def test_promotion_since_the_backup_is_not_undone(world):
    job = service(instances=3, update={"canary": 1, "promote": "manual"})
    world.deploy(job)
    world.apply(job | {"command": "v2"})
    world.run_for(60)
    backup = world.snapshot()
    world.post("web", "promote")
    world.finish_update()

    with undisturbed(world):
        world.restore(backup)

    assert world.status()["update"]["state"] == "complete"


def move_to_a_new_host(world):
    new = world.add_host()
    world.drain(world.hosts["h0"])
    world.run_for(60)
    assert world.placement() == [new.name]
    return new


def test_jobs_wait_for_an_agent_that_joined_after_the_backup():
    world = RewindWorld(1)
    world.deploy(service())
    backup = world.snapshot()
    new = move_to_a_new_host(world)
    new.partition()

    with undisturbed(world):
        world.restore(backup, run_s=5)
        world.fail_over()
        world.run_for(6)
        assert "wait until the agents have reported" in world.wait_reason()
        new.heal()
        world.run_for(60)


def test_second_instance_is_stopped_when_a_late_agent_returns():
    world = RewindWorld(1)
    world.deploy(service())
    backup = world.snapshot()
    new = move_to_a_new_host(world)
    new.partition()
    world.restore(backup)

    new.heal()
    world.run_for(60)

    assert (len(world.alive()), world.orphans()) == (1, set())


def test_unknown_jobs_and_surplus_instances_stay_orphans_until_they_are_applied(world):
    world.deploy(service())
    backup = world.snapshot()
    newer = service(instances=2), service("newer", role="other")
    for job in newer:
        world.deploy(job)

    with undisturbed(world):
        world.restore(backup, run_s=600)
        assert world.orphans() == {each.task_id for each in world.launches()[1:]}
        world.fail_over()
        world.run_for(10)
        assert [world.deploy(job) for job in newer] == ["complete"] * 2

    assert world.orphans() == set()


def test_service_applied_after_accepting_an_empty_registry_adopts_its_instances(world):
    world.deploy(service(instances=2, **HTTP))
    prefix = world.status()["task_prefix"]

    with undisturbed(world):
        world.replace_registry()
        world.accept()
        assert world.deploy(service(instances=2, **HTTP)) == "complete"

    assert world.status()["task_prefix"] == prefix
    world.delete("web")
    world.run_for(60)
    assert world.alive() == []


def test_job_does_not_adopt_the_tasks_of_another_owner(world):
    world.principal = "ann"
    world.deploy(service())
    world.replace_registry()
    world.accept()

    world.principal = "bob"
    world.deploy(service())

    assert world.orphans() == {world.launches()[0].task_id}


@pytest.mark.parametrize("fields", [{"parallel": 1}, {"gang": True}])
@pytest.mark.parametrize("accepts", [False, True])
def test_unfinished_run_waits_for_job_start(world, fields, accepts):
    world.apply(batch(instances=2, **fields))
    backup = world.snapshot()
    world.finish_run()
    world.add_host()

    with undisturbed(world):
        (world.replace_registry if accepts else world.restore)(backup)
        world.accept()

    assert "`mesos-py job start` continues the run" in world.wait_reason("work")
    assert world.post("work", "start")["run"] == 1
    assert world.finish_run()["state"] == "succeeded"


def test_resumed_run_adopts_its_running_index(world):
    world.apply(batch(command="run_s=100", instances=3, parallel=1))
    backup = world.snapshot()
    world.run_for(110)

    world.restore(backup, resume_runs=True)

    assert world.finish_run()["state"] == "succeeded"
    assert [each.index for each in world.launches()] == [0, 1, 0, 2]


def test_schedule_skips_the_times_before_the_restore(world):
    world.apply(batch(schedule={"every": "10m"}))
    backup = world.snapshot()
    world.run_for(610)
    count = len(world.launches())

    with undisturbed(world):
        world.restore(backup)
    world.run_for(600)

    assert len(world.launches()) == count + 1


def test_new_run_waits_for_a_task_that_is_newer_than_the_backup(world):
    world.apply(batch(command="forever", paused=True))
    backup = world.snapshot()
    world.post("work", "start")
    world.run_for(5)

    with undisturbed(world):
        world.restore(backup)
        world.post("work", "start")

    assert "newer than the registry" in world.wait_reason("work")
    world.alive()[0].exit(0)
    world.until(world.alive)


def listed_warnings(world, capsys):
    """Return the warnings that `job status` prints below the list of jobs."""
    display.show_jobs(world.request("GET", "/jobs"))
    return capsys.readouterr().err


def test_pipeline_reports_a_night_that_began_after_the_backup(world, capsys):
    world.apply(batch("a", "run_s=300", schedule={"every": "20m"}))
    world.apply(batch("b", after=["a"]))
    backup = world.snapshot()
    world.run_for(1210)

    world.restore(backup)
    assert "let batch tasks finish" in listed_warnings(world, capsys)
    assert "its result will not be recorded" in world.status("a")["warning"]
    world.fail_over()
    world.run_for(300)

    (lost,) = world.runs("a")
    assert (lost["state"], lost["message"]) == ("missed", UNKNOWN_RESULT)
    assert "job start a --repeat 1" in listed_warnings(world, capsys)
    time = world.status("b")["warning"].split("job start b --scheduled-time ")[1].rstrip("`")
    world.post("b", "start", scheduled_time=time)
    assert world.finish_run("b")["scheduled_time"] == int(lost["scheduled_time"])
    assert "warning" not in world.status("b")
    assert [each.job for each in world.launches()] == ["a", "b"]


@pytest.mark.parametrize("fields", [{}, {"instances": 2, "gang": True}])
def test_run_whose_indices_are_all_running_keeps_its_retries(world, fields):
    world.apply(batch(command="run_s=400", retries=5, **fields))
    world.restore(world.snapshot())
    assert "warning" not in world.status("work")

    world.fail_over()
    world.reboot_all()

    assert world.finish_run()["state"] == "succeeded"


def test_held_array_is_announced_and_does_not_blame_parallel(world, capsys):
    world.apply(batch(command="run_s=200", instances=6, parallel=2))
    world.restore(world.snapshot())

    assert len(world.alive()) == 2
    assert "`mesos-py job start work` continues" in listed_warnings(world, capsys)
    world.run_for(120)
    (wait,) = world.status("work")["waits"]
    assert wait["indices"] == "2-5"
    assert "may have run" in wait["reason"]
    world.post("work", "start")
    assert "warning" not in world.status("work")


@pytest.mark.parametrize("command", ["run_s=60", "run_s=61"], ids=["same file", "changed file"])
def test_held_run_ends_with_an_unknown_result_when_the_next_run_is_due(world, command):
    job = batch(command="run_s=60", schedule={"every": "20m"})
    world.apply(job)
    world.run_for(1210)
    backup = world.snapshot()
    world.finish_run()

    with undisturbed(world):
        world.restore(backup)
        world.apply(job | {"command": command})
    world.run_for(1200)

    results = [(run["state"], run["message"]) for run in world.runs()]
    assert results == [("stopped", UNKNOWN_RESULT), ("succeeded", "")]
    assert world.status("work")["failed_runs"] == 0


@pytest.mark.parametrize("fields", [{}, {"instances": 2, "gang": True}])
def test_lost_result_of_an_index_that_is_never_replaced_is_reported(world, fields):
    world.apply(batch(command="run_s=60", rerun=False, **fields))
    backup = world.snapshot()
    world.finish_run()

    with undisturbed(world):
        world.restore(backup)

    assert UNKNOWN_RESULT in world.status("work")["warning"]


@pytest.mark.parametrize("effects", [None, *range(4)])
def test_gang_that_restarted_after_the_backup_is_adopted_and_succeeds(world, effects):
    world.apply(batch(command="run_s=500", instances=24, cpus=0.1, retries=2, gang=True))
    backup = world.snapshot()
    world.reboot_all()
    count = len(world.launches())

    with undisturbed(world):
        if effects is not None:
            world.shell.crash_at = world.shell.effects + effects
        world.restore(backup)

    assert world.finish_run()["state"] == "succeeded"
    assert len(world.launches()) == count


def test_restarted_gang_with_a_finished_member_stays_held(world):
    world.apply(batch(command="forever", instances=2, retries=2, gang=True))
    backup = world.snapshot()
    world.reboot_all()
    world.alive()[1].exit(0)

    with undisturbed(world):
        world.restore(backup)

    assert "no task starts in run 1" in world.status("work")["warning"]


def test_applying_the_file_of_an_orphaned_service_leaves_no_warning(world, capsys):
    backup = world.snapshot()
    world.deploy(service(instances=2))

    with undisturbed(world):
        world.restore(backup)
        assert "apply the job file of web to adopt" in listed_warnings(world, capsys)
        assert "now count as version 1" in world.apply(service(instances=2))["warnings"][-1]

    assert listed_warnings(world, capsys) == ""


def test_unchanged_job_file_clears_the_adoption_warning(world):
    world.deploy(service())
    backup = world.snapshot()
    world.post("web", "restart")
    world.finish_update()

    with undisturbed(world):
        world.restore(backup)
        assert "warning" in world.status()
        world.apply(service())

    assert "warning" not in world.status()


def test_applying_a_lost_array_with_running_tasks_holds_the_new_run(world):
    job = batch(command="run_s=300", instances=4, parallel=2)
    world.apply(job)
    world.run_for(310)
    world.replace_registry()
    world.accept()

    assert "run 1 is held" in world.apply(job)["warnings"][-1]
    world.fail_over()
    world.run_for(400)

    assert len(world.launches()) == 4
    assert world.post("work", "start")["run"] == 1
    assert world.finish_run()["state"] == "succeeded"
