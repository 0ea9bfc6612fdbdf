"""Which tasks of a job may lend their CPUs, and how a loan affects its status and its timeout."""

import pytest

from frameworks.jobs.cli import display
from frameworks.jobs.core.spec import parse_job
from mesos_py.allocation import Pause
from mesos_py.errors import InvalidValue
from mesos_py.model.task_units import is_short, unit_labels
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
    world.until(lambda: world.status("work")["paused_instances"], within_s=5)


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
    assert (task["state"], task["message"]) == ("paused", "lends its CPUs for bob")
    assert task["paused_seconds"] == pytest.approx(10, abs=1)
    display.show_job(status)
    display.show_jobs({"jobs": [status], "orphans": []})
    out = capsys.readouterr().out
    for text in "1 running (1 lending CPUs)", "1 instance lending", "running (lent CPUs for 10":
        assert text in out

    world.run_for(30)
    [task] = world.status("work")["tasks"]
    assert (task["state"], task["message"]) == ("running", "")
    assert task["paused_seconds"] == pytest.approx(30, abs=1)


@pytest.mark.long
@pytest.mark.parametrize("event", ["none", "crash", "fail_over"])
@pytest.mark.parametrize("event_after_s", [10, 120])
def test_timeout_is_extended_by_a_loan(event, event_after_s):
    world, process = running(timeout="60s", pausable=True)

    pause(world, process, 100)
    world.run_for(event_after_s)
    {"none": lambda: None, "crash": world.shell.crash, "fail_over": world.fail_over}[event]()
    run = world.finish_run()

    # A new leader's allocator ends the unused loan when the agent returns, after 3 s.
    lent_s = min(100, event_after_s + 3) if event == "fail_over" else 100
    assert process.signalled_s - process.started_s == pytest.approx(60 + lent_s, abs=1)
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


def test_job_on_borrowed_cpus_may_run_a_quarter_longer_than_its_timeout():
    world = World(1, 2, checked=False)
    world.apply(batch("long", "forever", instances=2, user="alice"))
    world.run_for(600)

    world.apply(batch("short", "run_s=124", timeout="100s", user="bob"))
    world.run_for(5)
    world.fail_over()

    assert world.finish_run("short")["state"] == "succeeded"
