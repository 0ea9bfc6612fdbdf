"""Test schedules and durations while the master's clock is set forwards and backwards."""

import pytest

from tests.kit.job_world.cluster import AGENT_TIMEOUT_S
from tests.kit.job_world.nights import DAY_S, HOUR_S, Nights, nightly, unix
from tests.kit.job_world.world import HTTP, batch, service

pytestmark = pytest.mark.long
YEAR_S = 365 * DAY_S
restarts = pytest.mark.parametrize("restart", [False, True], ids=["running", "restart"])


@restarts
@pytest.mark.parametrize("error_s", [600, HOUR_S, YEAR_S, -600, -YEAR_S, -50 * YEAR_S])
@pytest.mark.parametrize(
    "schedule", [{"cron": "* * * * *"}, {"every": "1m"}], ids=["cron", "every"]
)
def test_schedule_runs_while_the_clock_is_wrong_and_after_its_correction(
    schedule, error_s, restart
):
    world = Nights(batch(schedule=schedule))
    world.run_for(70)

    for by_s in (error_s, -error_s):
        world.set_clock(by_s, restart=restart)
        before = len(world.launches())
        world.run_for(180)
        assert len(world.launches()) >= before + 2

    times = [each.env["MESOS_PY_SCHEDULED_TIME"] for each in world.launches()]
    assert (len(set(times)), times[-1]) == (len(times), "2027-01-01T00:07:00Z")


@pytest.mark.parametrize(("count", "launches"), [({}, 6), ({"count": 3}, 3)])
def test_interval_that_was_applied_a_year_ahead_continues(count, launches):
    world = Nights(batch(schedule={"every": "1m", **count}), start="2028-01-01T00:00")
    world.run_for(70)

    world.set_clock(-YEAR_S, restart=True)
    world.run_for(300)

    assert len(world.launches()) == launches


@restarts
@pytest.mark.parametrize("back_s", [30, 300, 2 * HOUR_S])
def test_small_correction_does_not_repeat_the_night(back_s, restart):
    world = Nights(nightly("work"))
    world.leap_to("01T02:00:20")

    world.set_clock(-back_s, restart=restart)
    world.run_for(40)
    assert world.status("work")["next_run_time"] == unix("2027-01-02T02:00")
    world.leap_to("01T02:01")
    world.leap_to("02T02:01")

    assert world.dates("work") == ["01T02:00", "02T02:00"]


@restarts
@pytest.mark.parametrize("back_s", [5 * HOUR_S, YEAR_S + HOUR_S])
def test_short_excursion_into_the_past_does_not_repeat_the_night(back_s, restart):
    world = Nights(nightly("work"))
    world.leap_to("01T02:00:10")

    for by_s in (-back_s, back_s):
        world.set_clock(by_s, restart=restart)
        world.run_for(40)

    assert (world.dates("work"), world.status("work")["missed_runs"]) == (["01T02:00"], 0)


@restarts
def test_night_that_ran_a_day_early_runs_again_on_its_day(restart):
    world = Nights(nightly("work"))
    world.leap_to("01T02:01")
    for by_s in (DAY_S, -DAY_S):
        world.set_clock(by_s, restart=restart)
        world.run_for(40)

    world.leap_to("02T02:00:30")

    assert world.dates("work") == ["01T02:00", "02T02:00", "02T02:00"]


def test_time_just_after_a_correction_runs_although_the_scheduler_was_asleep():
    world = Nights(nightly("work"), start="2027-01-01T03:00")
    world.run_for(15)

    world.set_clock(-HOUR_S - 16)
    world.run_for(40)

    assert world.dates("work") == ["01T02:00"]


def test_correction_into_a_repeated_hour_of_daylight_saving_does_not_repeat_the_night():
    world = Nights(nightly("work", "02:30", timezone="Europe/Paris"), start="2027-10-31T00:29")
    world.run_for(120)
    world.shell.crash(HOUR_S)
    world.run_for(HOUR_S + 10)
    # Pausing and resuming moves the position in the schedule into the repeated hour.
    for paused in (True, False):
        world.apply(world.definition("work") | {"paused": paused})

    world.set_clock(-300)
    world.run_for(600)

    assert world.dates("work") == ["31T00:30"]


jumps = pytest.mark.parametrize(
    ("by_s", "restart"), [(YEAR_S, False), (-YEAR_S, False), (-YEAR_S, True), (-600, True)]
)


@pytest.mark.parametrize("by_s", [600, YEAR_S, -600, -YEAR_S])
@restarts
def test_timeout_keeps_its_length(by_s, restart):
    world = Nights(batch(command="forever", timeout="60s"))
    world.run_for(5)

    world.set_clock(by_s, restart=restart)

    assert "timeout" in world.finish_run()["message"]
    assert 60 <= world.launches()[0].ended_s <= 71


@jumps
def test_delete_after_keeps_its_length(by_s, restart):
    world = Nights(batch(delete_after="60s"))
    world.run_for(10)

    world.set_clock(by_s, restart=restart)
    world.until(lambda: not world.names())

    assert 65 <= world.now_s <= 75


def test_leader_with_a_clock_in_the_past_does_not_get_a_job_deleted_early():
    world = Nights(batch(delete_after="1h"))
    world.run_for(10)

    for by_s in (-YEAR_S, YEAR_S):
        world.set_clock(by_s, restart=True)
        world.run_for(10)

    assert world.names() == ["work"]


@jumps
def test_replace_after_keeps_its_length(by_s, restart):
    world = Nights(service(replace_after="100s"), hosts=2)
    world.run_for(5)
    world.alive()[0].host.partition()
    world.run_for(AGENT_TIMEOUT_S + 5)

    world.set_clock(by_s, restart=restart)
    world.until(lambda: len(world.launches()) == 2)

    assert 125 <= world.now_s <= 135


@jumps
@pytest.mark.parametrize("gang", [{}, {"gang": True}], ids=["array", "gang"])
def test_backoff_keeps_its_length(gang, by_s, restart):
    world = Nights(batch(command="run_s=0.1 code=1", retries=9, **gang))
    world.until(lambda: len(world.launches()) == 8)
    world.run_for(2)

    world.set_clock(by_s, restart=restart)
    world.until(lambda: len(world.launches()) == 9)

    assert 60 <= world.launches()[8].launched_s - world.launches()[7].ended_s <= 70


@pytest.mark.parametrize("by_s", [YEAR_S, -YEAR_S])
def test_update_deadline_keeps_its_length(by_s):
    world = Nights(service(cpus=99, update={"deadline": "60s"}, **HTTP))
    world.run_for(10)

    world.set_clock(by_s)

    assert (world.finish_update(), 60 <= world.now_s <= 62) == ("failed", True)
