"""The one state of runs and indices, and the documented keys that are derived from it."""

import pytest

from frameworks.jobs.core.api import listing
from master.core.queue import absences
from mesos_py.model.run_tasks import queries_for
from tests.kit.job_world.cluster import AGENT_TIMEOUT_S
from tests.kit.job_world.submissions import SubmissionWorld
from tests.kit.job_world.world import batch


@pytest.fixture
def world():
    return SubmissionWorld(2, 2)


def test_hold_and_start_time_are_held_while_other_obstacles_are_waiting(world):
    large = world.submit(cpus=100)
    child = world.submit(after=[large])
    held = world.submit(body={"hold": True})
    deferred = world.submit(cpus=100, body={"start_at": world.now().wall_s + 60})
    world.run_for(5)
    numbers = large, child, held, deferred

    assert [world.get(n)["run_state"] for n in numbers] == ["waiting", "waiting", "held", "held"]
    assert {world.get(n)["state"] for n in numbers} == {"pending"}
    world.run_for(60)
    assert world.get(deferred)["run_state"] == "waiting"


def test_held_sweep_is_running_until_its_last_task_ends(world):
    number = world.submit("run_s=10", instances=3, parallel=1)
    world.run_for(2)
    world.act(number, "hold")

    assert world.get(number)["run_state"] == "running"
    world.run_for(20)
    assert world.get(number)["run_state"] == "held"
    assert world.column(number, "run_state") == ["succeeded", "held", "held"]


def test_run_is_out_of_contact_from_the_disconnection_until_the_agent_returns(world):
    number = world.submit("long", instances=2, cpus=2)
    world.run_for(5)
    revision = world.shell.peek("/submissions")["revision"]
    changes, host = world.shell.core.changes, world.alive()[0].host

    host.partition()
    world.run_for(0.1)

    assert world.column(number, "run_state", "state") == [
        ("out of contact", "running"),
        ("running", "running"),
    ]
    found = world.get(number)
    assert (found["run_state"], found["message"]) == (
        "out of contact",
        f"{host.name} is disconnected",
    )
    assert world.shell.peek("/submissions")["revision"] != revision
    assert world.shell.core.changes > changes
    host.heal()
    world.run_for(1)
    assert world.get(number)["run_state"] == "running"


def test_queue_names_the_absent_agent_and_its_deadline_after_a_failover(world):
    world.submit("long", cpus=2)
    world.run_for(5)
    (host := world.alive()[0].host).partition()
    world.fail_over()
    world.run_for(5)

    [row] = world.queue()
    left_s = AGENT_TIMEOUT_S - 5
    assert (row.run_state, row.state, row.waiting) == ("out of contact", "blocked", 1)
    assert row.detail == f"{host.name} is disconnected, and counts as unreachable in {left_s} s"
    [gap] = absences.gaps(world.core.cluster, world.now())
    assert f"waits {left_s} s more for {host.name} to re-register" in gap


def test_cancelled_run_on_an_absent_agent_keeps_the_documented_state_stopping(world):
    number = world.submit("long")
    world.run_for(5)
    world.alive()[0].host.partition()
    world.act(number, "cancel")
    world.run_for(1)

    assert world.column(number, "run_state", "state") == [("out of contact", "stopping")]
    assert world.finish(number) == "cancelled"


def test_named_job_shows_the_state_of_its_run_and_a_scheduled_job_its_own(world):
    world.apply(batch("large", cpus=100))
    world.apply(batch("nightly", schedule={"every": "1d"}))
    world.run_for(5)
    [run] = world.runs("large")
    assert (run["run_state"], run["has_launched"]) == ("waiting", False)

    world.post("large", "stop")

    states = [
        (world.status(n)["run_state"], world.status(n)["state"]) for n in ("large", "nightly")
    ]
    assert states == [("cancelled", "stopped"), (None, "scheduled")]


def test_job_list_has_the_oldest_queued_submissions_of_each_state_and_counts_the_rest(
    world, monkeypatch
):
    monkeypatch.setattr(listing, "MAX_QUEUED_ROWS", 2)
    waiting = [world.submit(cpus=100) for _ in range(5)]
    held = world.submit(body={"hold": True})

    reply = world.shell.peek("/jobs")

    assert [each["submission"] for each in reply["jobs"]] == [*waiting[:2], held]
    assert reply["unlisted"] == [{"user": "root", "run_state": "waiting", "count": 3}]


def test_task_states_are_hidden_from_a_caller_who_may_not_view_the_job(world):
    live, ended = world.submit("long"), world.submit("run_s=1", delete_after="1s")
    world.submit(cpus=100)
    world.run_for(30)
    ids = [world.column(number, "task_id")[0] for number in (live, ended)]
    states = world.request("GET", "/jobs:tasks", ids=",".join(ids))["run_states"]
    assert states == dict(zip(ids, ["running", "succeeded"], strict=True))

    world.set_acls()
    world.principal = "stranger"

    assert world.request("GET", "/jobs:tasks") == {"tasks": [], "queued": {}}
    assert world.request("GET", "/jobs:tasks", ids=",".join(ids)) == {"run_states": {}}


def test_queries_for_many_tasks_fit_the_masters_limit_and_name_each_task_once():
    ids = [f"sweep.0123abcd.1.{index}.0123abcd1f" for index in range(500)]

    texts = [each["ids"] for each in queries_for(ids)]

    assert max(map(len, texts)) < 4000
    assert ",".join(texts).split(",") == ids
