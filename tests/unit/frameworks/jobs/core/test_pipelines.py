"""Test that a dependent job runs only on complete results of one night, and with its date."""

import json

import pytest

from tests.kit.job_world.nights import Nights, nightly
from tests.kit.job_world.world import batch

pytestmark = pytest.mark.long


def diamond(**report):
    return Nights(
        nightly("extract"),
        batch("orders", "run_s=30", after=["extract"]),
        batch("rates", "run_s=10", after=["extract"]),
        batch("report", after=["orders", "rates"], **report),
    )


def two_sources(first="01:00", second="03:00"):
    return Nights(nightly("a", first), nightly("b", second), batch("join", after=["a", "b"]))


def test_diamond_waits_for_both_branches_on_the_night_after_a_failure():
    world = diamond()
    world.leap_to("01T02:01")
    world.fail("rates", "02T02:00:10")
    world.run_for(60)
    assert "`mesos-py job start rates --repeat 2`" in world.wait_reason("report")

    world.leap_to("03T02:01")

    assert world.dates("report") == ["01T02:00", "03T02:00"]
    assert world.launches("report")[1].launched_s > world.launches("orders")[2].ended_s
    assert world.states("report") == ["succeeded", "skipped", "succeeded"]


@pytest.mark.parametrize("body", [{}, {"repeat": 1}, {"scheduled_time": "2027-01-01"}])
def test_repaired_branch_completes_the_night_with_its_date(body):
    world = diamond()
    world.fail("rates", "01T02:00:10")
    world.leap_to("01T17:00")

    assert world.post("rates", "start", **body)["warnings"] == []
    world.run_for(30)

    assert (world.dates("rates"), world.dates("report")) == (["01T02:00"] * 2, ["01T02:00"])


def test_old_night_flows_down_from_its_source_and_the_next_night_follows():
    world = diamond()
    world.fail("extract", "01T02:00:02")
    world.leap_to("02T02:01")

    world.post("extract", "start", repeat=1)
    world.run_for(60)
    world.leap_to("03T02:01")

    assert world.dates("report") == ["02T02:00", "01T02:00", "03T02:00"]


def test_old_night_of_one_branch_waits_for_the_other_and_names_the_command():
    world = diamond()
    world.fail("rates", "01T02:00:10")
    world.leap_to("02T02:01")
    world.post("rates", "start", repeat=1)
    world.run_for(60)
    command = "job start orders --scheduled-time 2027-01-01T02:00:00Z"
    assert (world.dates("report"), command in world.wait_reason("report")) == (["02T02:00"], True)

    world.post("orders", "start", scheduled_time="2027-01-01T02:00:00Z")
    world.run_for(60)

    assert world.dates("report") == ["02T02:00", "01T02:00"]


def test_paused_branch_does_not_pass_on_yesterdays_result():
    world = diamond()
    world.fail("rates", "01T02:00:10")
    world.run_for(60)
    world.apply(world.definition("orders") | {"paused": True})

    world.leap_to("02T02:01")

    assert world.dates("report") == []
    assert "'orders' has its result for 2027-01-01T02:00:00Z" in world.wait_reason("report")


def test_earlier_source_that_failed_once_does_not_leave_the_child_a_night_behind():
    world = two_sources()
    world.fail("a", "01T01:00:02")

    for time in ("01T03:01", "02T01:01", "02T03:01", "03T01:01", "03T03:01"):
        world.leap_to(time)

    assert world.dates("join") == ["02T03:00", "03T03:00"]


def test_sources_on_both_sides_of_midnight_belong_to_one_night():
    world = two_sources("23:00", "01:00")

    for time in ("01T01:01", "01T23:01", "02T01:01"):
        world.leap_to(time)

    assert world.dates("join") == ["02T01:00"]


def test_sources_that_are_spread_evenly_over_the_day_still_start_the_child():
    sources = [nightly(f"s{hour}", f"{hour}:00") for hour in (1, 9, 17)]
    world = Nights(*sources, batch("join", after=["s1", "s9", "s17"]))

    for time in ("01T01:01", "01T09:01", "01T17:01"):
        world.leap_to(time)

    assert world.dates("join") == ["01T17:00"]


def test_source_that_is_repaired_by_hand_in_the_evening_counts_for_its_night():
    world = two_sources()
    world.leap_to("01T01:01")
    world.fail("b", "01T03:00:02")
    world.leap_to("01T20:00")

    world.post("b", "start")
    world.run_for(20)

    assert world.states("join") == ["succeeded"]


@pytest.mark.parametrize(("slow", "fast"), [("0 2 * * *", "@hourly"), ("0 2 * * 5", "0 * * * *")])
def test_child_of_a_slow_and_a_fast_parent_runs_once_with_the_slow_date(slow, fast):
    world = Nights(
        batch("slow", "run_s=3602", schedule={"cron": slow}),
        batch("fast", schedule={"cron": fast}),
        batch("join", after=["fast", "slow"]),
        start="2027-01-01T01:59",
    )

    world.run_until("01T03:01")
    world.leap_to("01T04:01")

    assert world.dates("join") == ["01T02:00"]
    assert world.launches("join")[0].launched_s > world.launches("fast")[1].ended_s


def test_repeated_night_runs_with_the_latest_result_of_an_hourly_parent():
    hourly = batch("fast", schedule={"cron": "@hourly"})
    world = Nights(nightly("slow"), hourly, batch("join", after=["fast", "slow"]))
    world.fail("slow", "01T02:00:02")
    world.leap_to("01T20:01")

    world.post("slow", "start", repeat=1)
    world.run_for(20)

    assert world.dates("join") == ["01T02:00"]


def test_hourly_parent_that_was_paused_hours_ago_is_stale():
    hourly = batch("fast", schedule={"cron": "@hourly"})
    world = Nights(nightly("slow", "05:00"), hourly, batch("join", after=["fast", "slow"]))
    world.leap_to("01T01:01")
    world.apply(hourly | {"paused": True})
    world.leap_to("01T05:01")
    assert world.dates("join") == []

    world.post("fast", "start")
    world.run_for(20)

    assert world.dates("join") == ["01T05:00"]


def test_parent_that_always_outlasts_its_period_does_not_starve_the_child():
    world = Nights(
        batch("slow", "run_s=90", schedule={"cron": "* * * * *"}),
        batch("quick", schedule={"cron": "* * * * *"}),
        batch("join", after=["slow", "quick"]),
    )

    world.run_for(9 * 60)

    assert len(world.dates("join")) == 3


def scripted(steps):
    """Start parents without schedules at given times. A name that ends in "!" fails."""
    names = sorted({name.rstrip("!") for name in steps.values()})
    world = Nights(*(batch(name, paused=True) for name in names), batch("join", after=names))
    for time, name in steps.items():
        world.leap_to(time)
        world.post(name.rstrip("!"), "start")
        world.run_for(2)
        if name.endswith("!"):
            world.alive(name[:-1])[0].exit(1)
        world.run_for(15)
    return world


@pytest.mark.parametrize(("names", "failing"), [("ab", "a"), ("abc", "a"), ("abc", "b")])
def test_parents_without_schedules_get_back_in_step_after_a_failure(names, failing):
    steps = {
        f"0{day}T0{hour}:00": name + "!" * ((day, name) == (2, failing))
        for day in (1, 2, 3, 4)
        for hour, name in enumerate(names, 1)
    }

    dates = scripted(steps).dates("join")

    assert dates[-2:] == [f"0{day}T0{len(names)}:00" for day in (3, 4)]


@pytest.mark.parametrize(("first", "second"), [("a!", "b"), ("b", "a!")])
def test_late_repair_of_a_parent_without_a_schedule_adds_no_run(first, second):
    steps = {"01T01:00": first, "01T03:00": second, "01T22:00": "a"}

    world = scripted(steps | {"02T01:00": first[0], "02T03:00": second[0]})

    assert world.dates("join") == ["01T22:00", "02T03:00"]


def queued_child():
    """Return a world whose child waits for a second agent, while its parent runs again."""
    world = Nights(nightly("parent"), batch("child", after=["parent"], require={"hostname": "h1"}))
    world.leap_to("01T02:01")
    world.leap_to("02T02:00:01")
    world.add_host()
    world.run_for(2)
    assert "after: job 'parent' has not finished run 2" in world.wait_reason("child")
    return world


def test_queued_child_waits_for_its_running_parent_and_takes_the_new_night():
    world = queued_child()

    world.run_for(30)

    assert (world.dates("child"), world.states("child")) == (["02T02:00"], ["failed", "succeeded"])


@pytest.mark.parametrize("end", ["fails", "is stopped", "is deleted"])
def test_queued_child_does_not_start_on_what_a_broken_parent_run_left(end):
    world = queued_child()

    if end == "fails":
        world.alive("parent")[0].exit(1)
    else:
        world.post("parent", "stop") if end == "is stopped" else world.delete("parent")
    world.fail_over()
    world.run_for(120)

    assert world.launches("child") == []


def test_array_with_progress_pauses_its_launches_while_the_parent_runs():
    parent = batch("parent", "run_s=20", schedule={"cron": "* * * * *"})
    world = Nights(parent, batch("child", "run_s=15", after=["parent"], instances=6, parallel=1))

    world.run_for(200)

    writing = [(each.launched_s, each.ended_s or 999) for each in world.launches("parent")]
    starts = [each.launched_s for each in world.launches("child")]
    assert not [each for each in starts for begin, end in writing if begin < each < end]
    assert world.states("child")[0] == "succeeded"


def test_child_follows_a_parent_that_was_created_again():
    world = Nights(batch("parent"), batch("child", after=["parent"]))
    world.run_for(20)
    world.delete("parent")

    world.apply(batch("parent"))
    world.run_for(20)

    assert world.states("child") == ["succeeded"] * 2


def test_older_overlapping_run_that_fails_last_holds_the_child():
    world = Nights(batch("parent", "forever"), batch("child", after=["parent"]))
    world.post("parent", "start")
    world.run_for(2)
    first, second = sorted(world.alive(), key=lambda each: each.run)

    for process, code in ((second, 0), (first, 1)):
        process.exit(code)
        world.run_for(5)

    assert (world.runs("child"), "failed in run 1" in world.wait_reason("child")) == ([], True)


def test_run_by_hand_between_two_sources_does_not_use_up_the_night():
    world = two_sources()
    world.leap_to("01T01:01")

    warnings = world.post("join", "start")["warnings"]
    world.run_for(10)
    world.leap_to("01T03:01")

    assert warnings == ["after: job 'b' has not succeeded yet; the new run starts anyway"]
    assert world.dates("join") == ["01T01:00", "01T03:00"]


@pytest.mark.parametrize(("code", "dates"), [(0, ["01T02:00"]), (1, [])])
def test_run_by_hand_waits_for_the_outcome_of_a_running_parent(code, dates):
    world = Nights(nightly("parent", command="forever"), batch("child", after=["parent"]))
    world.leap_to("01T02:00:10")

    [warning] = world.post("child", "start")["warnings"]
    world.fail_over()
    world.run_for(10)
    world.alive("parent")[0].exit(code)
    world.run_for(60)

    assert (warning.endswith("the new run waits for it"), world.dates("child")) == (True, dates)


def test_migrated_pipeline_that_was_a_night_behind_catches_up():
    world = Nights(
        *(nightly("a", "01:00"), nightly("b", "03:00")),
        *(batch("a2", after=["a"]), batch("b2", after=["b"]), batch("join", after=["a2", "b2"])),
    )
    world.leap_to("01T01:01")
    world.leap_to("01T03:01")
    world.shell.stop()
    b2_id = world.launches("b2")[0].task_id.split(".")[1]
    for key, value in world.shell.records.items():
        record = json.loads(value)
        if "/run/" in key and record["cause"] == "after":
            del record["scheduled_s"]
        elif key.startswith("jobs/job/") and record.get("name") == "join":
            record["seen"][b2_id] = 0
        world.shell.records[key] = json.dumps(record).encode()
    world.shell.records["jobs/format"] = b"3"

    world.leap_to("02T01:01")
    world.leap_to("02T03:01")

    assert world.dates("join") == ["01T03:00", "02T03:00"]


@pytest.mark.parametrize("is_scheduled", [True, False])
@pytest.mark.parametrize(
    "before",
    [None, {"paused": True}, {"after": ["export", "never"]}, {"after": ["never"]}, "stopped"],
)
def test_apply_starts_a_step_on_old_results_only_if_its_dry_run_says_so(before, is_scheduled):
    export = nightly("export") if is_scheduled else batch("export", "run_s=30")
    world, mail = Nights(export, batch("never", paused=True)), batch("mail", after=["export"])
    if before:
        world.apply(mail if before == "stopped" else mail | before)
    if before == "stopped":
        world.post("mail", "stop")
    world.leap_to("01T03:00")

    planned, applied = world.apply(mail, dry_run=True), world.apply(mail)
    world.run_for(60)

    assert planned["run"] == applied["run"] == (None if is_scheduled else 1)
    assert len(world.launches("mail")) == (not is_scheduled)
    if is_scheduled:
        assert "next results" in planned["warnings"][0]
        world.leap_to("02T03:00")
        assert world.dates("mail") == ["02T02:00"]


def test_dry_run_names_the_steps_that_its_run_would_start():
    world = Nights(batch("export"), batch("mail", after=["export"]))
    world.run_for(30)

    planned = world.apply(batch("export", "run_s=6"), dry_run=True)

    assert planned["warnings"] == ["if run 2 succeeds, it can start job 'mail'"]


def test_dry_run_of_a_step_allows_for_a_change_of_its_parent_in_the_same_file():
    world = Nights(nightly("export"))
    world.leap_to("01T03:00")
    once = {key: value for key, value in nightly("export").items() if key != "schedule"}
    jobs = once, batch("mail", after=["export"])

    planned = [world.apply(job, dry_run=True)["run"] for job in jobs]

    assert [world.apply(job)["run"] for job in jobs][1] == planned[1]


@pytest.mark.parametrize("removed", [{"paused": True}, {"after": ["first"]}])
def test_file_that_makes_a_parent_one_off_starts_no_step_on_its_old_result(removed):
    world = Nights(nightly("first"), batch("export") | removed)
    world.leap_to("01T03:00")
    world.post("export", "start")
    world.run_for(60)
    jobs = batch("export"), batch("mail", after=["export"])

    assert [world.apply(job, dry_run=True)["run"] for job in jobs][1] is None
    assert [world.apply(job)["run"] for job in jobs][1] is None
