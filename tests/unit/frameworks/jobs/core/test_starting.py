"""Test the time of a run that is started by hand, and its overlap with other runs."""

import pytest

from mesos_py.errors import InvalidValue, NotFound
from tests.kit.job_world.nights import Nights, nightly, unix
from tests.kit.job_world.world import batch, service

pytestmark = pytest.mark.long
PARIS = nightly("work", "02:30", timezone="Europe/Paris")


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        (None, "2027-01-01T00:00:00Z"),
        ("2026-12-24", "2026-12-24T01:30:00Z"),
        ("2026-07-01", "2026-07-01T00:30:00Z"),
        ("2026-03-29", "2026-03-29T01:00:00Z"),
        ("2026-10-25", "2026-10-25T00:30:00Z"),
        ("2026-12-24T02:30", "2026-12-24T01:30:00Z"),
        ("2026-12-24T02:30:00Z", "2026-12-24T02:30:00Z"),
        ("2026-12-24 02:30:00 UTC", "2026-12-24T02:30:00Z"),
        ("2026-12-24T02:30:00-05:00", "2026-12-24T07:30:00Z"),
        (unix("2026-12-24T02:30"), "2026-12-24T02:30:00Z"),
    ],
)
def test_scheduled_time_is_read_in_the_zone_of_the_schedule(given, expected):
    world = Nights(PARIS)

    world.post("work", "start", scheduled_time=given)

    assert world.until(world.alive)[0].env["MESOS_PY_SCHEDULED_TIME"] == expected


@pytest.mark.parametrize(
    ("job", "body", "message"),
    [
        (PARIS, {"scheduled_time": "yesterday"}, "scheduled_time: 'yesterday': must be a date"),
        (PARIS, {"scheduled_time": True}, "must be a date"),
        (PARIS, {"scheduled_time": "9999-12-31"}, "from 1970 to 2999"),
        (PARIS, {"scheduled_time": 1e12}, "from 1970 to 2999"),
        (PARIS, {"scheduled_time": 1, "repeat": 1}, "cannot be combined"),
        (PARIS, {"env": {"MESOS_PY_SCHEDULED_TIME": "x"}}, "--scheduled-time"),
        (PARIS, {"repeat": 7}, "has no runs"),
        (nightly("work", days="1"), {"scheduled_time": "2026-12-24"}, "no time on that date"),
        (batch(schedule={"cron": "@hourly"}), {"scheduled_time": "2026-12-24"}, "several times"),
        (service("work"), {"repeat": 1}, "only to a batch job"),
    ],
)
def test_bad_request_is_refused_and_adds_no_run(job, body, message):
    world = Nights(job)

    with pytest.raises((InvalidValue, NotFound), match=message):
        world.post("work", "start", **body)

    assert world.runs() == []


def test_repeat_takes_the_time_and_variables_of_the_earlier_run():
    world = Nights(PARIS)
    world.post("work", "start", scheduled_time="2026-12-24", env={"A": "1", "B": "1"})
    world.finish_run()

    world.post("work", "start", repeat=1, env={"B": "2"})

    env = world.until(world.alive)[0].env
    assert (env["A"], env["B"], world.dates("work")) == ("1", "2", ["24T01:30"] * 2)


def test_missed_night_can_be_repeated():
    world = Nights(nightly("work"))
    world.leap_to("01T09:00")

    world.post("work", "start", repeat=1)
    world.finish_run()

    assert (world.states("work"), world.dates("work")) == (["missed", "succeeded"], ["01T02:00"])


def test_future_time_gets_a_warning():
    [warning] = Nights(PARIS).post("work", "start", scheduled_time="2072-01-01")["warnings"]

    assert "2072-01-01T01:30:00Z is in the future" in warning


@pytest.mark.parametrize(
    ("job", "alive", "first", "warning"),
    [
        (nightly("work"), [1], "succeeded", "waits for run 1 to end"),
        (nightly("work", overlap="replace"), [2], "stopped", "stops run 1"),
        (nightly("work", overlap="allow"), [1, 2], "succeeded", "beside the active run 1"),
        (batch(paused=True), [1, 2], "succeeded", "beside the active run 1"),
    ],
    ids=["skip", "replace", "allow", "no-schedule"],
)
def test_start_during_an_active_run_follows_overlap_and_warns(job, alive, first, warning):
    world = Nights(job)
    world.post("work", "start")
    world.run_for(1)

    [text] = world.post("work", "start")["warnings"]
    world.run_for(2)

    assert ([each.run for each in world.alive()], warning in text) == (alive, True)
    world.finish_run()
    assert world.states("work") == [first, "succeeded"]
