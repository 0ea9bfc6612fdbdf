"""What the dry runs of the jobs API say, and that the changes then do just that."""

import pytest

from mesos_py.errors import Conflict
from mesos_py.security.authorization.grants import user_grants
from tests.kit.job_world.submissions import SubmissionWorld
from tests.kit.job_world.world import batch, service

NIGHTLY = batch("nightly", schedule={"every": "1h"})


@pytest.fixture
def world():
    return SubmissionWorld(1)


def preview(world, path, **body):
    return "\n".join(world.request("POST", path, body | {"dry_run": True})["effects"])


def kill_effects(world, task, /, **query):
    reply = world.request("GET", "/jobs:effects", framework=task["framework_id"], **query)
    return "\n".join(reply["effects"])


def test_cancel_names_its_tasks_and_the_whole_chain_that_ends_with_it(world):
    train = world.submit("run_s=9000", name="train")
    world.until(world.alive)
    evaluate = world.submit(name="evaluate", after=[train])
    plot = world.submit(name="plot", after=[evaluate])
    tidy = world.submit(name="tidy", after=[{"number": train, "outcome": "any"}])
    world.run_for(7200)

    text = preview(world, f"/submissions/{train}:cancel")

    assert "this would cancel submission 1 (train)" in text
    assert "stop 1 task on" in text
    assert "which started 2 h ago" in text
    assert "also cancel the work that depends on it: 2 (evaluate), 3 (plot)\n" in text
    assert text.endswith("stop waiting for it: 4 (tidy)")
    assert world.get(train)["run_state"] == "running"
    world.act(train, "cancel")
    assert [world.finish(e) for e in (evaluate, plot, tidy)] == ["cancelled"] * 2 + ["succeeded"]


def test_cancelling_one_index_spares_the_work_that_waits_for_another(world):
    sweep = world.submit("run_s=20", name="sweep", instances=3)
    spared = world.submit(name="spared", after=[{"number": sweep, "index": 0}])
    whole = world.submit(name="whole", after=[sweep])

    text = preview(world, f"/submissions/{sweep}:cancel", indices="1-2")

    assert "cancel 2 indices (1-2) of submission 1 (sweep)" in text
    assert text.endswith(f"depends on it: {whole} (whole)")
    world.act(sweep, "cancel", indices="1-2")
    assert (world.finish(spared), world.finish(whole)) == ("succeeded", "cancelled")


def test_dry_run_says_that_an_index_is_not_a_slurm_task_id(world):
    number = world.submit(instances=3, body={"details": {"array": "1-3"}})
    text = preview(world, f"/submissions/{number}:cancel", indices="1")
    assert "index 1 of submission 1 (job) (counted from 0, not by the Slurm task IDs 1-3)" in text


def test_dry_run_only_counts_dependent_work_that_the_caller_may_not_view(world):
    world.set_acls(
        admin=user_grants("admin", ["*"], ["ann", "root"]), ann=user_grants("ann", ["*"], ["ann"])
    )
    world.principal = "ann"
    first = world.submit(user="ann", body={"hold": True})
    world.principal = "admin"
    world.submit(name="secret", user="root", after=[first])
    world.principal = "ann"

    text = preview(world, f"/submissions/{first}:cancel")

    assert text.endswith("depends on it: 1 submission that you may not view")


def test_release_announces_that_it_drops_the_start_time(world):
    number = world.submit(body={"start_at": 4_102_444_800})
    world.act(number, "hold")

    text = preview(world, f"/submissions/{number}:release")

    assert text.endswith("remove the hold\nit would drop the start time, 2100-01-01T00:00:00Z")


def test_requeue_counts_the_successful_results_that_it_replaces(world):
    number = world.submit(instances=3)
    world.finish(number)

    assert "replace 3 successful results" in preview(world, f"/submissions/{number}:requeue")
    assert "has nothing to requeue" in preview(world, f"/submissions/{number}:requeue", failed=True)


@pytest.mark.parametrize("action", ["requeue", "rerun"])
def test_request_that_is_repeated_after_a_failover_has_no_second_effect(world, action):
    path = f"/submissions/{world.submit('run_s=1 code=1')}:{action}"
    world.finish(1)
    first = world.request("POST", path, {"request_id": "lost"})
    world.run_for(30)
    world.fail_over()

    assert "already been carried out" in preview(world, path, request_id="lost")
    assert world.request("POST", path, {"request_id": "lost"}) == first
    world.run_for(30)
    assert len(world.launches()) == 2


def test_teardown_names_the_schedules_that_stop(world):
    world.apply(NIGHTLY)
    job = world.get(world.submit("run_s=600", name="train"))["job"]
    world.until(world.alive)
    [task] = world.status(job)["tasks"]

    text = kill_effects(world, task)

    assert "it would stop job 'nightly', submission 1 (train)" in text
    assert "stop the schedule of 'nightly' (next at " in text
    world.teardown(task["framework_id"])
    world.until(lambda: world.status("nightly")["state"] == "stopped")


def test_kill_says_that_the_index_fails_although_it_has_retries(world):
    job = world.get(world.submit("run_s=60", retries=1))["job"]
    world.until(lambda: world.status(job)["running"])
    [task] = world.status(job)["tasks"]

    assert kill_effects(world, task, task=task["task_id"]).endswith("would fail, without a retry")
    victim = world.core.cluster.frameworks[task["framework_id"]].tasks[task["task_id"]]
    world.core.kill_task(victim, None, world.now())
    world._deliver()
    assert world.finish(1) == "failed"


def test_gone_agent_names_the_work_that_restarts_and_the_work_that_fails(world):
    again = world.submit("run_s=200", name="again")
    once = world.submit("run_s=9000", name="once", rerun=False)
    follower = world.submit(name="follower", after=[once])
    world.until(lambda: world.get(once)["run_state"] == "running")
    host = world.hosts["h0"]
    host.partition()
    world.add_host()

    restarts, fails, cancels = world.request("GET", "/jobs:effects", agent=host.id)["effects"]

    assert "submission 1 (again) would start elsewhere" in restarts
    assert "submission 2 (once) would fail" in fails
    assert cancels.endswith("3 (follower)")
    world.mark_gone(host)
    assert list(map(world.finish, (again, once, follower))) == ["succeeded", "failed", "cancelled"]


def test_scaling_down_names_the_instances_that_stop(world):
    world.deploy(service(instances=3))

    text = preview(world, "/jobs/web:scale", instances=1)

    assert "from 3 to 1 instance\nit would stop 2 tasks on" in text
    assert world.status()["version"] == 1


def test_stopped_schedule_resumes_without_a_run(world):
    world.apply(NIGHTLY)
    world.post("nightly", "stop")
    assert "resume" in world.request("GET", "/jobs/nightly", actions="true")["actions"]

    world.post("nightly", "start", run=False)

    world.run_for(60)
    assert (world.status("nightly")["state"], world.launches()) == ("scheduled", [])
    world.until(world.launches, 3700, 60)


@pytest.mark.parametrize("body", [{}, {"repeat": 1}])
def test_starting_a_failed_submission_continues_its_one_run(world, body):
    number = world.submit("run_s=20", instances=3, body={"job_name": "sweep"})
    world.act(number, "cancel", indices="1")
    world.finish(number)

    assert world.post("sweep", "start", **body)["count"] == 1

    world.until(world.alive)
    assert world.column(number, "run_state") == ["succeeded", "running", "succeeded"]
    assert world.act(number, "cancel") == 1


def test_starting_an_active_or_successful_submission_is_refused(world):
    number = world.submit(body={"job_name": "once"})
    for _ in range(2):
        with pytest.raises(Conflict, match="cannot get a second run; use `mesos-py job rerun 1`"):
            world.post("once", "start")
        world.finish(number)


def test_run_that_apply_adds_to_a_submissions_job_is_listed_as_that_jobs(world):
    number = world.submit("run_s=1 code=1", body={"job_name": "work"})
    world.finish(number)
    world.apply(batch(command="run_s=600"))
    world.until(lambda: world.status("work")["running"])

    rows = world.request("GET", "/jobs:runs")["rows"]

    assert [(e.get("number"), e["state"]) for e in rows] == [(None, "running"), (1, "failed")]
    assert [each.job.number for each in world.queue()] == [None]
    with pytest.raises(Conflict, match="`mesos-py job stop work` stops that run"):
        world.act(number, "cancel")
