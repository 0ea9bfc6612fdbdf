"""Test scheduled runs across outages, overlaps and daylight saving."""

from datetime import datetime

import pytest

from master.simulator.cluster import NEVER_S
from tests.kit.job_world.world import World, batch

pytestmark = pytest.mark.long


def world_at(time, **options):
    start_s = datetime.fromisoformat(time + "Z").timestamp()
    return World(1, start_wall_s=start_s, heartbeat_s=NEVER_S, **options)


def nominal_times(world):
    return [each.env["MESOS_PY_SCHEDULED_TIME"][5:16] for each in world.launches()]


@pytest.mark.parametrize(
    ("start", "expected"),
    [
        ("2027-03-28T00:50", ["03-28T01:00", "03-29T00:30"]),
        ("2027-10-31T00:20", ["10-31T00:30", "11-01T01:30"]),
    ],
    ids=["skipped", "repeated"],
)
def test_daily_job_runs_once_on_the_day_that_the_clocks_change(start, expected):
    world = world_at(start, checked=False)
    world.apply(batch(schedule={"cron": "30 2 * * *", "timezone": "Europe/Paris"}))

    for _ in range(4):
        world.run_for(1500)
        world.fail_over()
    world.fail_over(down_s=world.status("work")["next_run_time"] - world.now().wall_s)
    world.until(lambda: len(world.launches()) == 2, within_s=25 * 3600, every_s=60)

    assert nominal_times(world) == expected


@pytest.mark.parametrize("schedule", [{"cron": "* * * * *"}, {"every": "1m"}])
def test_hundred_missed_times_yield_one_catch_up_and_the_schedule_continues(schedule):
    world = world_at("2027-01-01T00:00")
    world.apply(batch(schedule=schedule))

    world.fail_over(down_s=100 * 60 + 10)
    world.run_for(101 * 60 + 10)

    assert nominal_times(world) == ["01-01T01:40", "01-01T01:41"]
    assert (world.runs()[0]["state"], world.runs()[0]["times"]) == ("missed", 99)
    assert world.status("work")["missed_runs"] == 99


def test_time_beyond_late_is_recorded_as_missed():
    world = world_at("2027-01-01T00:59")
    world.apply(batch(schedule={"cron": "@hourly", "late": "1m"}))

    world.fail_over(down_s=130)
    world.run_for(140)

    assert ([run["state"] for run in world.runs()], world.launches()) == (["missed"], [])


def test_clock_that_steps_back_repeats_no_run():
    world = world_at("2027-01-01T00:00")
    world.apply(batch(schedule={"cron": "* * * * *"}))
    world.run_for(70)

    world.start_wall_s -= 30
    world.fail_over()
    world.apply(batch(schedule={"cron": "* * * * *", "late": "2h"}))
    world.run_for(90)

    assert nominal_times(world) == ["01-01T00:01", "01-01T00:02"]


@pytest.mark.parametrize(
    ("overlap", "states", "alive"),
    [
        ("skip", ["running", "skipped"], [1]),
        ("allow", ["running", "running"], [1, 2]),
        ("replace", ["stopped", "running"], [2]),
    ],
)
def test_overlap_decides_between_the_active_and_the_new_run(overlap, states, alive):
    world = World()
    world.apply(batch(command="forever", schedule={"every": "20s", "overlap": overlap}))

    world.run_for(45)

    assert [run["state"] for run in world.runs()] == states
    assert [each.run for each in world.alive()] == alive


def test_interval_schedule_honours_start_and_count():
    world = world_at("2027-01-01T00:00")
    schedule = {"every": "2m", "start": "2027-01-01T01:05:00", "timezone": "Europe/Paris"}
    world.apply(batch(schedule=schedule | {"count": 2}))

    world.run_for(900)

    assert nominal_times(world) == ["01-01T00:05", "01-01T00:07"]
    assert world.status("work")["next_run_time"] is None


def test_paused_schedule_does_not_catch_up_when_resumed():
    world = world_at("2027-01-01T00:00")
    job = batch(schedule={"cron": "* * * * *"})
    world.apply(job | {"paused": True})
    world.run_for(200)

    world.apply(job)
    world.run_for(50)

    assert (nominal_times(world), world.status("work")["missed_runs"]) == (["01-01T00:04"], 0)


def test_history_keeps_the_last_twenty_runs():
    world = World(checked=False)
    world.apply(batch(command="run_s=1", schedule={"every": "2s"}))

    world.run_for(51)

    assert [run["run"] for run in world.runs()] == list(range(6, 26))
