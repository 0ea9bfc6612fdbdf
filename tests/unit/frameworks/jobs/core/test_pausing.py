"""Which tasks of a job may be paused, and how a pause affects its status and its timeout."""

import pytest

from frameworks.jobs.cli import display
from frameworks.jobs.core.spec import parse_job
from master.core.offers import pauses
from mesos_py.allocation import Pause
from mesos_py.errors import InvalidValue
from mesos_py.model.task_units import is_short, unit_labels
from mesos_py.v1.agent_pb2 import Call
from tests.kit.job_world.world import World, batch, service, system


def running(**fields):
    world = World(1)
    world.apply(batch(command="forever", **fields))
    world.run_for(1)
    return world, world.alive()[0]


def pause(world, process, seconds):
    """Make the allocator decide on one pause, which the master ends after `seconds`."""
    c = world.core.cluster
    [framework_id], until_s = c.frameworks, world.now().monotonic_s + seconds
    plans = [[Pause(framework_id, process.host.id, process.task_id, until_s, "for bob")]]
    c.allocator.pauses = lambda: plans.pop() if plans else []
    world.set_role("other")
    world.until(lambda: process.frozen_s, within_s=5)


@pytest.mark.parametrize(
    ("job", "expected"),
    [
        (batch(), True),
        (batch(timeout="11m"), True),
        (batch(pausable=False), False),
        (batch(timeout="10m"), False),
        (batch(timeout="10m", pausable=True), True),
        (batch(gang=True), False),
        (batch(gang=True, pausable=True), True),
        (service(), False),
    ],
)
def test_long_batch_work_is_pausable_by_default(job, expected):
    world = World(1)

    world.apply(job)
    world.run_for(1)

    [process] = world.alive()
    assert unit_labels(process.info.labels).pausable == expected
    assert world.status(job["name"])["pausable"] == expected


@pytest.mark.parametrize(
    "job", [service(pausable=True), system(pausable=False), batch(pausable="yes")]
)
def test_pausable_is_refused_for_services_and_must_be_a_boolean(job):
    with pytest.raises(InvalidValue) as raised:
        parse_job(job)
    assert raised.value.field == "pausable"


def test_timeout_of_ten_minutes_is_short_enough_to_pause_others():
    assert is_short(parse_job(batch(timeout="10m")).hard_limit_s)


def test_changing_pausable_restarts_nothing():
    world, process = running()

    assert world.apply(batch(command="forever", pausable=False))["restarts"] == 0
    world.run_for(5)

    assert world.launches() == world.alive() == [process]


def test_status_and_listing_show_a_paused_instance(capsys):
    world, process = running()

    pause(world, process, 30)
    world.run_for(10)

    status = world.status("work")
    [task] = status["tasks"]
    assert (status["running"], status["paused_instances"]) == (1, 1)
    assert (task["state"], task["message"]) == ("paused", "for bob")
    assert task["paused_seconds"] == pytest.approx(10, abs=1)
    display.show_job(status)
    display.show_jobs({"jobs": [status], "orphans": []})
    out = capsys.readouterr().out
    assert ("1 running (1 paused)" in out, "1 instance paused" in out) == (True, True)

    world.run_for(30)
    [task] = world.status("work")["tasks"]
    assert (task["state"], task["message"]) == ("running", "")
    assert task["paused_seconds"] == pytest.approx(30, abs=1)


def test_status_shows_why_a_pause_failed(monkeypatch):
    world, process = running()
    pause(world, process, 30)
    [task] = next(iter(world.core.cluster.frameworks.values())).tasks.values()
    report = {"paused": False, "message": "process 7 did not stop"}
    call = Call.UpdatePause(sequence=task.pause.sequence, failed=True, pause=report)
    call.framework_id.value, call.task_id.value = task.framework_id, task.task_id

    c = world.core.cluster
    # This world treats every failure that the master logs as a bug.
    monkeypatch.setattr(type(c.outbox), "dropped", lambda *_, **__: None)
    pauses.on_update(c, c.agents[task.agent_id], call, world.now())
    world.set_role("other")
    world.run_for(1)

    [task] = world.status("work")["tasks"]
    assert task["message"] == "the last pause failed: process 7 did not stop"


@pytest.mark.long
@pytest.mark.parametrize("event", ["none", "crash", "fail_over"])
@pytest.mark.parametrize("event_after_s", [10, 120])
def test_timeout_stops_during_a_pause(event, event_after_s):
    world, process = running(timeout="60s", pausable=True)

    pause(world, process, 100)
    world.run_for(event_after_s)
    {"none": lambda: None, "crash": world.shell.crash, "fail_over": world.fail_over}[event]()
    run = world.finish_run()

    assert process.paused_s > 9
    assert process.signalled_s - process.started_s == pytest.approx(60 + process.paused_s, abs=1)
    assert "timeout" in run["message"]


@pytest.mark.parametrize("fields", [{}, {"instances": 2}, {"instances": 2, "gang": True}])
def test_short_job_starts_at_once_on_a_full_cluster_and_nothing_restarts(fields):
    world = World(2, 2, checked=False)
    world.apply(batch("long", "forever", instances=4, user="alice"))
    world.run_for(600)
    long = world.alive("long")

    world.apply(batch("short", "run_s=60", timeout="10m", user="bob", **fields))
    world.until(lambda: len(world.alive("short")) == fields.get("instances", 1), within_s=3)
    assert world.status("long")["paused_instances"] == fields.get("instances", 1)

    assert world.finish_run("short")["state"] == "succeeded"
    world.until(lambda: not world.status("long")["paused_instances"], within_s=3)
    assert world.launches("long") == world.alive("long") == long
