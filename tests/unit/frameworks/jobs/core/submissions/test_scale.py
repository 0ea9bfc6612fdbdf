"""Long queues, and the budgets of active and ended work."""

import base64
from collections import Counter

import pytest

from frameworks.jobs.core.state import ledger, state, store
from mesos_py.errors import Conflict, NotFound, TooLarge
from tests.kit.job_world.submissions import SubmissionWorld
from tests.kit.job_world.world import batch, service

pytestmark = pytest.mark.long


def test_long_queue_runs_in_order_without_gaps_while_few_compete(world):
    numbers = [world.submit("run_s=10") for _ in range(80)]
    world.fail_over()
    world.run_for(30)
    [framework] = world.shell.core.state.frameworks.values()
    assert len(framework.watchers) == state.SHAPE_WIDTH
    assert world.column(numbers[-1], "cause") == ["queue"]
    world.finish(numbers[-1])
    starts = [world.tasks_of(each)[0].launched_s for each in numbers]
    assert all(a < b for a, b in zip(starts, starts[8:], strict=False))
    assert starts[-1] - starts[8] < 18 * 10


def test_submissions_that_cannot_start_do_not_hold_up_other_shapes(world):
    for _ in range(2 * state.SHAPE_WIDTH):
        world.submit(cpus=64)
        world.submit(require={"hostname": "absent"})
    assert world.finish(world.submit()) == "succeeded"


def test_released_and_urgent_submissions_overtake_the_queue(world):
    parent = world.submit("run_s=12")
    children = [world.submit(after=[parent]) for _ in range(2 * state.SHAPE_WIDTH)]
    later = [world.submit() for _ in range(60)]
    world.finish(world.submit(priority=1))
    world.finish(children[-1])
    assert world.get(later[-1])["state"] == "pending"
    world.finish(later[-1])
    assert world.now_s < 160


def test_queue_gets_its_share_as_soon_as_an_array_does():
    def seconds_until_share(submissions, instances):
        world = SubmissionWorld(10, 16)
        world.principal = "ann"
        world.submit("forever", instances=160, user="ann", preemptible=True)
        world.run_for(10)
        world.principal = "bob"
        for _ in range(submissions):
            world.submit("mine", instances=instances, user="bob")
        world.until(lambda: world.commands().count("mine") == 80, 600)
        reached_s = world.now_s
        world.run_for(300)
        assert sum(bool(each.signals) for each in world.launches()) == 80
        return reached_s

    assert seconds_until_share(120, 1) <= seconds_until_share(1, 120) + 3


def test_ended_jobs_and_queued_submissions_leave_room_for_a_service(world, monkeypatch):
    monkeypatch.setattr(store, "MAX_OWNER_BYTES", 5 * store.MIN_JOB_BYTES)
    world.principal = "ann"
    for number in range(10):
        world.finish(world.submit())
        world.submit(cpus=64)
        world.apply(batch(f"old-{number}", delete_after="7d"))
        world.run_for(6)
    assert world.deploy(service()) == "complete"
    queued = sorted(f"job-{number}" for number in range(2, 21, 2))
    assert world.names() == [*queued, "old-7", "old-8", "old-9", "web"]
    assert world.column(1, "state") == ["succeeded"]
    with pytest.raises(NotFound, match="job submissions 1"):
        world.status("job-1")
    with pytest.raises(Conflict, match="job has been deleted; use `mesos-py job rerun`"):
        world.act(1, "requeue")


def test_full_queue_refuses_only_its_owner_and_only_until_work_ends(world, monkeypatch):
    monkeypatch.setattr(ledger, "MAX_OWNER_ACTIVE_BYTES", 3 * store.MIN_JOB_BYTES)
    world.principal = "ann"
    first, *_ = [world.submit("run_s=50") for _ in range(3)]
    world.fail_over()
    with pytest.raises(TooLarge, match="of 'ann'"):
        world.submit()
    world.principal = "bob"
    world.submit()
    world.finish(first)
    world.principal = "ann"
    assert world.submit() == 5


def test_full_history_drops_the_oldest_entries_of_the_largest_owner(world, monkeypatch):
    monkeypatch.setattr(ledger, "MAX_HISTORY_BYTES", 4000)
    for world.principal in ["bob"] + ["ann"] * 20:
        world.finish(world.submit())
    world.fail_over()
    first, *others = world.listed()
    assert (first, others) == (1, list(range(22 - len(others), 22)))
    assert 3000 < sum(len(k) + len(world.shell.records[k]) for k in world.stored("record")) <= 4000


def test_equal_secret_files_are_stored_once_and_deleted_with_the_last_job(world):
    secrets = {"secrets": {"files": {"env": base64.b64encode(b"x" * 90_000).decode()}}}
    for _ in range(12):
        last = world.submit(body=secrets, secret_files={"env": "env"}, delete_after="1s")
    assert sum(map(len, world.shell.records.values())) < 150_000
    world.fail_over()
    assert world.finish(last) == "succeeded"
    [volume] = world.tasks_of(last)[0].info.container.volumes
    assert volume.source.secret.value.data == b"x" * 90_000
    world.run_for(10)
    assert world.stored("file") == []


def test_metrics_count_ended_submissions_without_a_row_for_each(world):
    for number, command in enumerate(["run_s=1"] * 5 + ["run_s=1 code=1"] * 3 + ["forever"] * 2):
        job = {"command": command, "cpus": 0.1, "mem": 32, "retries": 0}
        world.request("POST", "/submissions", {"job": job, "job_name": f"job-{number}"})
    world.run_for(60)
    rows = sorted(
        (each["state"], each["count"]) for each in world.shell.peek("/jobs:metrics")["jobs"]
    )
    assert rows == [("failed", 3), ("running", 1), ("running", 1), ("succeeded", 5)]
    listed = Counter(each["state"] for each in world.shell.peek("/jobs")["jobs"])
    assert listed == {"failed": 3, "running": 2, "succeeded": 5}
    with pytest.raises(NotFound):
        world.request("GET", "/jobs:metrics")


def test_active_submissions_stay_in_order_after_a_requeue_and_a_failover(world):
    first, second, third = (world.submit(each) for each in ("run_s=500", "run_s=1", "forever"))
    world.finish(first)
    assert (world.listed(active="true"), world.listed(active="false")) == ([third], [first, second])
    world.request("POST", f"/submissions/{first}:requeue", {})
    assert world.listed(active="true") == [first, third]
    world.fail_over()
    world.run_for(30)
    assert world.listed(active="true") == [first, third]
