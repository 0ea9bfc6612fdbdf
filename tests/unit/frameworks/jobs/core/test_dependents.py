"""Test that `wait_for_dependents` protects a result, and that no job then waits forever."""

import math

import pytest

from mesos_py.errors import InvalidValue
from tests.kit.job_world.nights import Nights, nightly
from tests.kit.job_world.world import World, batch

pytestmark = pytest.mark.long
WAITS = {"wait_for_dependents": True}


def every_minute(command="run_s=20", **schedule):
    return batch("parent", command, schedule={"cron": "* * * * *", **schedule}, **WAITS)


def overlaps(world, one, other):
    """Return the pairs of processes of two jobs that ran at the same time."""
    return [
        (a, b)
        for a in world.launches(one)
        for b in world.launches(other)
        if a.launched_s < (b.ended_s or math.inf) and b.launched_s < (a.ended_s or math.inf)
    ]


@pytest.mark.parametrize("overlap", ["skip", "replace"])
@pytest.mark.parametrize(
    "fields",
    [
        {"command": "run_s=130"},
        {"command": "run_s=45", "instances": 3, "parallel": 1},
        {"command": "run_s=130", "instances": 2, "gang": True},
    ],
    ids=["task", "array", "gang"],
)
def test_parent_launches_nothing_during_a_run_of_its_child(fields, overlap):
    world = Nights(every_minute(overlap=overlap), batch("child", after=["parent"], **fields))
    world.run_for(130)
    assert "wait_for_dependents: job 'child' has not finished" in world.wait_reason("parent")

    world.fail_over()
    world.run_for(280)

    first, second = world.launches("parent")[:2]
    run = [each for each in world.launches("child") if each.run == 1]
    assert all(first.ended_s < each.launched_s < each.ended_s < second.launched_s for each in run)
    assert (overlaps(world, "parent", "child"), world.states("child")[0]) == ([], "succeeded")


def test_queued_nights_each_pass_through_the_whole_pipeline():
    world = Nights(
        nightly("source", command="run_s=10") | WAITS,
        batch("a", after=["source"]),
        batch("b", after=["a"], **WAITS),
        batch("join", "run_s=30", after=["b", "source"]),
        start="2027-01-10T12:00",
    )

    for day in (5, 6, 7):
        world.post("source", "start", scheduled_time=f"2027-01-0{day}")
    world.run_for(200)

    assert world.dates("join") == ["05T02:00", "06T02:00", "07T02:00"]
    assert overlaps(world, "source", "join") == []


def test_waiting_run_that_gives_way_to_a_newer_one_does_not_interrupt_the_child():
    world = Nights(
        batch("source", schedule={"cron": "* * * * *"}),
        batch("parent", after=["source"], **WAITS),
        batch("child", "run_s=50", after=["parent"], instances=4, parallel=1),
    )

    world.run_for(300)

    assert world.launches("parent")[1].launched_s > world.launches("child")[3].ended_s


def test_runs_by_hand_take_turns_with_the_child():
    world = World(1)
    world.apply(batch("child", after=["parent"]))
    world.apply(batch("parent", **WAITS))

    warnings = world.post("parent", "start")["warnings"]
    world.run_for(40)

    assert [each.job for each in world.launches()] == ["parent", "child"] * 2
    assert warnings == ["the new run waits for run 1 and the jobs that follow to end"]


def test_array_keeps_its_input_while_it_waits_for_a_more_frequent_parent():
    world = Nights(
        batch("parent", schedule={"cron": "*/2 * * * *"}, **WAITS),
        batch("often", "run_s=20", schedule={"every": "30s"}),
        batch("child", "run_s=15", after=["parent", "often"], instances=6, parallel=1),
    )

    world.run_for(360)

    last = [each for each in world.launches("child") if each.run == 1][5]
    assert world.launches("parent")[1].launched_s > last.ended_s


@pytest.mark.parametrize(
    "fields", [{"command": "run_s=1 code=1"}, {"paused": True}, {"after": ["parent", "missing"]}]
)
def test_child_that_cannot_use_the_result_does_not_delay_the_parent(fields):
    world = Nights(every_minute(), batch("child", after=["parent"]) | fields)

    world.run_for(210)

    assert world.states("parent") == ["succeeded"] * 3


@pytest.mark.parametrize("fields", [{"cpus": 99}, {"command": "run_s=1 code=1", "retries": 1000}])
def test_stuck_child_delays_the_parent_by_ten_minutes(fields):
    world = Nights(every_minute(), batch("child", after=["parent"], **fields))

    world.run_for(720)

    first, second = world.launches("parent")[:2]
    assert 600 <= second.launched_s - first.ended_s <= 615


def test_child_of_another_owner_does_not_delay_the_parent():
    world = Nights(every_minute())
    world.principal = "bob"
    world.apply(batch("child", "forever", after=["parent"]))

    world.run_for(210)

    assert (world.states("parent"), world.states("child")) == (["succeeded"] * 3, ["running"])


def test_overlapping_runs_are_refused():
    with pytest.raises(InvalidValue, match=r"schedule\.overlap.*allow.*wait_for_dependents"):
        Nights(every_minute(overlap="allow"))


def test_history_records_a_parent_that_starts_during_a_run_by_default():
    parent = batch("parent", schedule={"cron": "* * * * *"})
    world = Nights(parent, batch("child", "run_s=70", after=["parent"]))

    world.run_for(150)

    messages = [each["message"] for each in world.history("child")["events"]]
    assert sum("run 1 overlaps a run of job 'parent'" in each for each in messages) == 1


def test_child_gets_every_queued_night_by_default():
    world = Nights(nightly("parent"), batch("child", after=["parent"]), start="2027-01-10T12:00")

    for day in ("05", "06"):
        world.post("parent", "start", scheduled_time=f"2027-01-{day}")
    world.run_for(60)

    assert world.dates("child") == ["05T02:00", "06T02:00"]


def test_start_warns_that_the_child_runs_once_after_queued_runs_without_a_date():
    world = Nights(nightly("parent"), batch("child", after=["parent"]), start="2027-01-10T12:00")
    world.post("parent", "start")

    warnings = world.post("parent", "start")["warnings"]
    world.run_for(30)

    assert "job 'child' will run only once" in warnings[1]
    assert len(world.launches("child")) == 1


@pytest.mark.parametrize("time", ["02T02:00:02", "02T02:00:40"], ids=["parent", "child"])
def test_repeated_night_waits_until_the_pipeline_has_finished_the_current_one(time):
    child = batch("child", "run_s=20", after=["parent"], instances=3, parallel=1)
    world = Nights(nightly("parent"), child)
    world.fail("parent", "01T02:00:02")
    world.leap_to(time)

    world.post("parent", "start", repeat=1)
    world.fail_over()
    world.run_for(200)

    assert [each.run for each in world.launches()] == [1, 2, 1, 1, 1, 3, 2, 2, 2]
    assert (world.states("child"), overlaps(world, "parent", "child")) == (["succeeded"] * 2, [])


def test_repeated_night_that_waits_for_a_hung_child_gives_way_to_the_schedule():
    world = Nights(nightly("parent", "02:00"), batch("child", "hangs", after=["parent"]))
    world.leap_to("01T02:01")
    world.post("parent", "start", scheduled_time="2026-12-24")
    world.run_for(10)
    assert "job 'child' has not finished" in world.wait_reason("parent")

    world.leap_to("02T02:01")

    assert world.states("parent") == ["succeeded", "failed", "succeeded"]
