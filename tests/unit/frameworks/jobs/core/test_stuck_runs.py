"""Test that a run which cannot proceed gives way, and that one which works is left alone."""

import pytest

from tests.kit.job_world.nights import Nights, nightly
from tests.kit.job_world.world import World, batch

pytestmark = pytest.mark.long
MINUTELY = {"cron": "* * * * *"}


@pytest.mark.parametrize(
    "slip",
    [
        {"cpus": 99},
        {"cpus": 99, "instances": 2, "gang": True},
        {"command": "run_s=0.1 code=1", "retries": 1000},
    ],
    ids=["fits-nowhere", "gang", "backoff"],
)
@pytest.mark.parametrize("name", ["parent", "child"])
def test_corrected_file_runs_the_stuck_night_with_its_date(name, slip):
    jobs = {"parent": nightly("parent"), "child": batch("child", after=["parent"])}
    world = Nights(*(jobs | {name: jobs[name] | slip}).values())
    world.leap_to("01T02:05")

    warnings = world.apply(jobs[name])["warnings"]
    world.run_for(30)

    assert warnings == ["run 1 has no task, so it starts again with this version"]
    assert world.states(name) == ["stopped", "succeeded"]
    assert (world.dates("child")[-1], world.states("child")[-1]) == ("01T02:00", "succeeded")


def test_corrected_file_takes_over_when_the_running_attempt_fails():
    job = nightly("work", command="run_s=20 code=1") | {"retries": 1000}
    world = Nights(job)
    world.leap_to("01T02:00:05")

    [warning] = world.apply(job | {"command": "run_s=1"})["warnings"]
    world.run_for(30)

    assert warning.startswith("run 1 continues with version 1")
    assert world.states("work") == ["stopped", "succeeded"]


def test_run_that_fits_nowhere_fails_at_the_next_time():
    world = Nights(nightly("work") | {"cpus": 8})
    world.leap_to("01T02:01")
    world.leap_to("02T02:01")

    world.add_host(8)
    world.run_for(20)

    assert (world.states("work"), world.dates("work")) == (["failed", "succeeded"], ["02T02:00"])
    assert world.status("work")["failed_runs"] == 1


def test_index_that_keeps_failing_does_not_block_the_schedule():
    world = Nights(batch(command="forever", instances=2, retries=1000, schedule={"every": "5m"}))
    world.run_for(305)
    world.alive()[0].exit(0)
    world.hosts["h0"].broken = True
    world.alive()[0].exit(1)

    world.run_for(300)

    assert world.states("work") == ["failed", "running"]
    assert "last failure" in world.runs()[0]["message"]


def test_array_with_progress_survives_a_short_wait_for_resources():
    world = Nights(batch(command="run_s=10", instances=2, parallel=1, schedule=MINUTELY))
    world.run_for(75)
    world.drain(world.hosts["h0"])
    world.run_for(130)

    world.reactivate(world.hosts["h0"])
    world.run_for(20)

    assert world.states("work") == ["succeeded", "skipped"]


def test_replacement_keeps_the_place_of_the_stuck_run_in_the_queue():
    world = Nights(batch("first", "run_s=150", cpus=4), batch(cpus=4, schedule=MINUTELY))
    world.run_for(90)
    world.apply(batch("later", "run_s=150", cpus=4))

    world.run_for(70)

    assert [each.job for each in world.launches()] == ["first", "work", "later"]


def test_stuck_runs_do_not_use_up_the_limit_of_overlapping_runs():
    world = Nights(batch(cpus=99, schedule=MINUTELY | {"overlap": "allow"}))

    world.run_for(11 * 60 + 5)

    assert world.states("work") == ["failed"] + ["running"] * 10


def test_hung_task_is_left_alone_and_the_advice_frees_the_schedule():
    world = Nights(batch(command="forever", schedule=MINUTELY))
    world.run_for(130)
    warnings = world.apply(batch(command="forever", schedule=MINUTELY, timeout="9s"))["warnings"]
    for text in (warnings[0], world.wait_reason("work")):
        assert "`mesos-py job start work --repeat 1`" in text

    world.post("work", "stop")
    world.post("work", "start", repeat=1)
    world.run_for(55)

    assert world.dates("work") == ["01T00:01", "01T00:01", "01T00:03"]


def test_hung_child_says_how_to_reach_the_newer_night():
    world = Nights(nightly("parent"), batch("child", "forever", after=["parent"]))
    world.leap_to("01T02:01")
    assert world.wait_reason("child") == ""
    world.leap_to("02T02:01")
    assert "newer results wait for run 1 to end" in world.wait_reason("child")

    world.post("child", "stop")
    world.post("child", "start")
    world.run_for(20)
    world.alive("child")[0].exit(0)
    world.run_for(20)

    assert world.dates("child") == ["01T02:00", "02T02:00"]


@pytest.mark.parametrize(("replace_after", "runs"), [("0s", True), ("never", False)])
def test_lost_agent_stops_a_schedule_only_if_the_job_forbids_a_second_copy(replace_after, runs):
    world = World(2)
    world.apply(batch(command="run_s=10", schedule={"every": "1m"}, replace_after=replace_after))
    world.until(world.alive)[0].host.partition()

    world.run_for(200)

    assert ("succeeded" in [run["state"] for run in world.runs()]) == runs
    assert ("mesos-py gone" in world.wait_reason("work")) != runs
