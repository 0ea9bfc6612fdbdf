"""Cancelling, requeueing and dependencies."""

import pytest

from frameworks.jobs.core.control import runs
from mesos_py.errors import Conflict, InvalidValue
from tests.kit.job_world.world import batch


def fail_indices(world, name, is_bad):
    """Make the matching indices of a job fail until its run has ended."""
    while not world.is_idle(name):
        world.run_for(1)
        for each in world.alive(name):
            if each.started_s and is_bad(each.index):
                each.exit(1)


def test_cancelled_indices_end_while_the_others_finish(world):
    number = world.submit(instances=8, max_failures=1)
    world.run_for(1)
    assert world.act(number, "cancel", indices="1,5-6") == 3
    assert world.finish(number) == "cancelled"
    assert [each[0] for each in world.column(number, "state")] == list("scsssccs")
    assert sorted(each.index for each in world.launches()) == [0, 1, 2, 3, 4, 7]
    assert world.act(number, "cancel") == 0


def test_cancelled_submission_ends_only_with_its_task_and_cannot_requeue_itself(world):
    number = world.submit("stop_s=8")
    world.run_for(1)
    world.act(number, "cancel")
    world.run_for(3)
    assert world.get(number)["state"] == "stopping"
    with pytest.raises(Conflict, match="being stopped"):
        world.act(number, "requeue")
    assert (world.finish(number), world.alive()) == ("cancelled", [])


def test_cancel_ends_a_submission_on_an_unreachable_agent(world):
    number = world.submit("forever", replace_after="never")
    world.run_for(1)
    (host := world.alive()[0].host).partition()
    world.run_for(100)
    assert world.column(number, "state", "cause") == [("running", "unreachable")]
    world.act(number, "cancel")
    assert world.finish(number) == "cancelled"
    host.heal()
    world.until(lambda: not world.alive())


@pytest.mark.parametrize("gang", [{}, {"gang": True, "instances": 2}])
def test_requeue_restarts_a_running_and_an_ended_submission(world, gang):
    number = world.submit(rerun=False, **gang)
    world.run_for(1)
    for restarts in (1, 2):
        assert world.act(number, "requeue") == 1
        assert world.finish(number) == "succeeded"
        assert world.column(number, "restarts") == [restarts]
    assert len(world.launches()) == 3 * gang.get("instances", 1)


@pytest.mark.long
@pytest.mark.parametrize("limit", [100, 7])
def test_start_with_failed_runs_only_what_has_not_succeeded(world, monkeypatch, limit):
    monkeypatch.setattr(runs, "MAX_FAILED_RANGES", 3)
    world.apply(batch(instances=30, max_failures=limit))
    world.apply(batch("child", after=["work"]))
    fail_indices(world, "work", lambda index: index % 3 == 0)
    world.fail_over()
    assert world.post("work", "start", failed=True)["run"] == 1
    assert world.finish_run()["state"] == "succeeded"
    assert sorted(p.index for p in world.launches("work") if not p.failed) == list(range(30))
    world.until(lambda: world.launches("child"))
    assert not world.post("work", "start", failed=True)["changed"]


def test_start_with_failed_continues_a_stopped_run(world):
    world.apply(batch(instances=12))
    world.run_for(8)
    world.post("work", "stop")
    world.run_for(5)
    assert world.post("work", "start", failed=True)["count"] == 8
    assert world.finish_run()["state"] == "succeeded"
    assert sorted(p.index for p in world.launches() if not p.signals) == list(range(12))


def test_requeue_that_would_stay_at_max_failures_is_refused(world):
    world.finish(number := world.submit("run_s=1 code=1", instances=9, max_failures=2))
    assert world.column(number, "state") == ["failed"] * 4 + ["cancelled"] * 5
    with pytest.raises(Conflict, match="max_failures is 2"):
        world.act(number, "requeue", indices="0")


@pytest.mark.parametrize("indices", ["", "3", "2-1", "a", "1,,2", 1])
def test_invalid_indices_are_refused(world, indices):
    with pytest.raises(InvalidValue, match="indices"):
        world.act(world.submit(instances=3), "cancel", indices=indices)


@pytest.mark.parametrize(
    ("ending", "started"),
    [("code=0", "success"), ("code=1", "failure"), ("cancel", "failure"), ("delete", "failure")],
)
def test_dependents_start_or_are_cancelled_by_the_outcome(world, ending, started):
    parent = world.submit(f"run_s=20 {ending}")
    outcomes = ("success", "failure", "any")
    children = {o: world.submit(after=[{"number": parent, "outcome": o}]) for o in outcomes}
    grandchildren = {o: world.submit(after=[number]) for o, number in children.items()}
    world.fail_over()
    world.run_for(10)
    assert world.column(children["any"], "state", "cause") == [("pending", "dependency")]
    if ending == "cancel":
        world.act(parent, "cancel")
    elif ending == "delete":
        world.delete("job-1")
    for outcome, number in (*children.items(), *grandchildren.items()):
        if outcome in (started, "any"):
            assert world.finish(number) == "succeeded"
        else:
            assert (world.finish(number), world.tasks_of(number)) == ("cancelled", [])
            assert world.column(number, "cause") == ["dependency"]
            assert world.get(number)["message"].startswith("needs submission")


def test_dependency_on_an_index_does_not_wait_for_the_array(world):
    parent = world.submit(instances=5, parallel=1)
    assert world.finish(world.submit(after=[{"number": parent, "index": 1}])) == "succeeded"
    assert world.column(parent, "state")[1::3] == ["succeeded", "pending"]


def test_upload_is_kept_for_the_failed_indices_until_they_succeed(world):
    key = f"jobs/upload/{'ab' * 32}/nobody"
    number = world.submit(instances=2, uris=[f"upload:{'ab' * 32}"], user="nobody")
    fail_indices(world, "job-1", bool)
    assert (world.finish(number), key in world.shell.records) == ("failed", True)
    world.act(number, "requeue", failed=True)
    assert (world.finish(number), key in world.shell.records) == ("succeeded", False)
