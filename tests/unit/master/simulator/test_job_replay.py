"""Replays with the real job scheduler."""

import json

import pytest

from master.allocator.engine import Engine
from master.simulator.replay import job_player
from master.simulator.replay.formats import read_trace
from master.simulator.replay.occupancy import reservation_result
from master.simulator.replay.outcome import Kill, Outcome, Start
from master.simulator.replay.summary import summarize
from master.simulator.replay.trace import TraceJob
from master.simulator.replay.windows import Window
from mesos_py.cli.main import run as main
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources

pytestmark = pytest.mark.long

HEADER = "submit,job,user,kind,cpus,duration,time_limit\n"
ONE_AGENT = ("--agents", "1")
# The master and the job scheduler batch their work, so a start is not instant.
PROMPT_S = 1


def about(seconds, within=PROMPT_S):
    return pytest.approx(seconds, abs=within)


@pytest.fixture
def write(tmp_path):
    def write(content, name="trace"):
        (tmp_path / name).write_text(content)
        return tmp_path / name

    return write


@pytest.fixture
def replay(write, capsys):
    def replay(content, *args, code=0):
        assert main(["simulate", "replay", str(write(content)), "--json", *args]) == code
        out, err = capsys.readouterr()
        return json.loads(out) if out else err

    return replay


def test_csv_kinds_are_read_as_tasks_gangs_and_services(write):
    rows = "0,a,ann,task,2,5,\n0,b,bo,Gang,24,5,\n0,c,cy,service,1,5,\n0,d,,other,1,5,\n"
    trace = read_trace(write(HEADER + rows))
    assert [
        (j.name, j.owner, j.role, str(j.each), j.count, j.gang, j.service) for j in trace.jobs
    ] == [
        ("a", "ann", "*", "cpus:2", 1, False, False),
        ("b", "bo", "*", "cpus:1", 24, True, False),
        ("c", "cy", "*", "cpus:1", 1, False, True),
        ("d", "*", "*", "cpus:1", 1, False, False),
    ]
    assert trace.notes == {"rows whose ignored kind is none of task, gang and service": 1}


def test_csv_gang_with_a_count_keeps_the_size_of_its_members(write):
    [job] = read_trace(write("submit,duration,cpus,count,kind\n0,5,4,3,gang\n")).jobs
    assert (str(job.each), job.count, job.gang) == ("cpus:4", 3, True)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (HEADER + "0,a,ann,gang,2.5,5,\n", "line 2: cpus: '2.5'"),
        ("submit,duration,cpus,kind,gang\n0,5,1,service,true\n", "line 2: gang: 'true'"),
    ],
)
def test_csv_row_that_contradicts_its_kind_is_rejected(write, content, message):
    with pytest.raises(InvalidValue, match=message):
        read_trace(write(content))


def test_swf_jobs_keep_their_users(write):
    line = "1 0 0 5 2 -1 -1 2 -1 -1 1 {} 3 -1 1 -1 -1 -1\n"
    jobs = read_trace(write(line.format(7) + line.format(-1))).jobs
    assert [job.owner for job in jobs] == ["user-7", "group-3"]


def test_turnaround_runs_from_submission_to_the_last_task_of_a_job(replay):
    rows = "0,a,ann,task,1,100,\n0,a,ann,task,1,300,\n0,b,ann,task,1,100,\n0,a,bo,task,1,50,\n"
    result = replay(HEADER + rows, *ONE_AGENT)
    [scenario] = result["scenarios"]
    assert (result["scheduler"], scenario["jobs"], scenario["wide"]) == ("jobs", 3, None)
    assert scenario["users"]["ann"]["turnaround_mean_s"] == about(200)
    assert scenario["users"]["bo"]["turnaround_mean_s"] == about(50)
    assert (scenario["delay_max_s"], scenario["kills"]) == (about(0), 0)


def test_summary_relates_lost_work_to_the_batch_work_that_finished():
    one = Resources.of(cpus=1)
    gang = TraceJob("1", "*", 0, 3600, one, 6, gang=True, user="ann")
    service = TraceJob("2", "*", 0, 9000, one, user="bo", service=True)
    starts = [Start(gang, 6, 1000), Start(service, 1, 0)]
    outcome = Outcome(starts, [Kill(gang, 6, 900), Kill(service, 1, 0)])
    found = summarize([gang, service], outcome, Resources.of(cpus=8))
    assert (found["kills"], found["lost_hours"]) == (2, {"cpus": 1.5})
    assert found["lost_fraction"] == {"cpus": 0.25}
    assert (found["wide"]["jobs"], found["wide"]["delay_max_s"]) == (1, 1000)
    assert found["users"]["bo"]["turnaround_mean_s"] is None


YOUNG_GANG = HEADER + "0,old,ann,gang,4,200,\n5,a,ann,gang,4,200,\n20,b,bo,gang,4,30,\n"


def test_preempted_gang_counts_as_one_kill_and_restarts_from_the_beginning(replay):
    _, scenario = replay(YOUNG_GANG, *ONE_AGENT, "--master-flag", "fair-share-wait=0s")["scenarios"]
    ann, bo = scenario["users"].values()
    killed_s = 20 + bo["delay_mean_s"]
    assert (ann["kills"], bo["kills"]) == (1, 0)
    assert ann["lost_hours"]["cpus"] * 3600 / 4 == about(killed_s - 5)
    assert ann["delay_max_s"] == about(killed_s - 5 + 30)


def test_master_flags_are_compared_with_the_defaults(replay):
    default, eager = replay(YOUNG_GANG, *ONE_AGENT, "--master-flag", "fair-share-wait=0s")[
        "scenarios"
    ]
    assert (default["kills"], eager["kills"], eager["name"]) == (0, 1, "drf, 1 agent, flags")
    assert default["users"]["bo"]["delay_mean_s"] == about(180)


@pytest.mark.parametrize("small_user", ["wide", "other"])
@pytest.mark.parametrize("limit", ["", "100"])
def test_stream_of_small_jobs_does_not_starve_a_wide_job(replay, small_user, limit):
    rows = "".join(f"{30 * n},j{n},{small_user},task,1,100,{limit}\n" for n in range(60))
    [scenario] = replay(HEADER + rows + "200,w,wide,gang,8,600,\n", *ONE_AGENT)["scenarios"]
    # The last small job would otherwise keep it waiting until 1870.
    assert scenario["wide"]["delay_max_s"] < 400


def test_task_that_lasts_exactly_for_its_time_limit_finishes(replay):
    rows = "".join(f"{n / 7},j{n},ann,gang,2,{n + 0.1},{n + 0.1}\n" for n in range(12))
    [scenario] = replay(HEADER + rows, *ONE_AGENT)["scenarios"]
    assert (scenario["never_started"], scenario["kills"]) == (0, 0)


def test_service_holds_its_resources_for_its_duration(replay):
    rows = "0,a,ann,service,8,100,\n5,b,ann,task,1,10,\n"
    [scenario] = replay(HEADER + rows, *ONE_AGENT)["scenarios"]
    assert (scenario["kills"], scenario["never_started"]) == (0, 0)
    assert scenario["delay_max_s"] == about(95)


def test_user_who_returns_after_a_long_pause_starts_promptly(replay):
    [scenario] = replay(HEADER + "0,a,ann,task,1,5,\n1e7,b,ann,task,1,5,\n")["scenarios"]
    assert (scenario["never_started"], scenario["delay_max_s"]) == (0, about(0))


def test_replay_gives_the_same_output_twice(replay):
    assert replay(YOUNG_GANG, "--agents", "2") == replay(YOUNG_GANG, "--agents", "2")


TWO_ROLES = "submit,duration,cpus,role,count\n0,100,1,a,8\n0,100,1,b,2\n"


def test_tasks_that_a_limit_keeps_from_starting_end_the_replay_with_an_error(replay):
    result = replay(TWO_ROLES, *ONE_AGENT, "--limit", "a=cpus:0.5", code=1)
    assert [each["never_started"] for each in result["scenarios"][1]["roles"].values()] == [8, 0]


def test_replay_is_abandoned_if_tasks_are_only_ever_killed(replay, monkeypatch):
    monkeypatch.setattr(job_player._Player, "_finish", lambda *_: None)
    args = *ONE_AGENT, "--master-flag", "fair-share-wait=0s"
    result = replay(HEADER + "0,a,ann,task,1,1,\n", *args, code=1)
    assert result["scenarios"][1]["never_started"] == 1


PLAN = """schema = 1
consumer = [{ path = "a", owned = 2 }, { path = "b", owned = OWNED }]
[plan]
name = "p"
timezone = "UTC"
[[group]]
name = "all"
hosts = ["machine-0"]
slot = "cpus:1"
"""


def test_plan_is_compared_with_the_baseline(replay, write):
    plan = write(PLAN.replace("OWNED", "6"), "plan.toml")
    baseline, planned = replay(TWO_ROLES, *ONE_AGENT, "--plan", str(plan))["scenarios"]
    assert baseline["makespan_s"] < 250
    assert (planned["allocator"], planned["makespan_s"]) == ("plan", about(400, 10))


def test_plan_that_owns_more_than_the_cluster_is_rejected(replay, write):
    plan = write(PLAN.replace("OWNED", "60"), "plan.toml")
    assert "owned" in replay(TWO_ROLES, *ONE_AGENT, "--plan", str(plan), code=2)


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ("--master-flag fair-share-wait", "must be NAME=VALUE"),
        ("--master-flag fair-share-wait=soon", "fair-share-wait: 'soon'"),
        ("--master-flag fair-share-wiat=1h", "fair-share-wait"),
        ("--master-flag port=1", "'port': has no effect in a replay"),
        ("--master-flag weights=a=2", "use --weight instead"),
        ("--master-flag revocation=off --master-flag revocation=cost", "names a flag twice"),
        ("--master-flag priority-preemption=true", "ignores priorities"),
        ("--master-flag revocation=off --scheduler queue", "requires --scheduler jobs"),
        ("--plan /nonexistent", "--plan: '/nonexistent': cannot be read"),
    ],
)
def test_invalid_master_flag_or_plan_exits_with_a_specific_error(replay, args, message):
    assert message in replay(TWO_ROLES, *args.split(), code=2)


def test_gang_that_is_too_large_for_a_job_is_replayed_with_the_queue_model(replay):
    args = HEADER + "0,a,ann,gang,2000,5,\n", "--agent-resources", "cpus:2000"
    result = replay(*args)
    assert result["scheduler"] == "queue"
    assert "has 2000 tasks, and the job scheduler allows 1024" in str(result["notes"])
    assert "allows 1024" in replay(*args, "--scheduler", "jobs", code=2)


def test_allocator_without_transactions_is_replayed_with_the_queue_model(replay, monkeypatch):
    monkeypatch.setattr(Engine, "claim_gate", lambda *_: None)
    result = replay(TWO_ROLES)
    assert (result["scheduler"], result["scenarios"][0]["never_started"]) == ("queue", 0)


def test_table_shows_turnaround_and_lost_work_by_user(write, capsys):
    trace = write(YOUNG_GANG + "500,c,bo,gang,5,1,\n")
    assert main(["simulate", "replay", str(trace), *ONE_AGENT]) == 0
    header, *rows = capsys.readouterr().out.split("\n\n")[1].splitlines()
    assert header.split()[-6:] == ["MAX", "DELAY", "KILLS", "LOST", "CPU-HOURS", "LOST"]
    assert [row.split("  ")[0] for row in rows] == ["ann", "bo", "(wide jobs)", "(all)"]


# --- Pausing, racks, GPUs, windows and past usage ------------------------------------------------

FULL = "submit,user,cpus,duration,time_limit,count,pausable\n0,ann,1,1000,1000,8,{}\n"
BURST = "300,bo,1,40,60,2,\n"


def test_lenders_run_at_a_fifth_and_borrowers_at_four_fifths_of_their_speed(replay):
    pausing, waiting = replay(FULL.format("") + BURST, *ONE_AGENT, "--no-pause")["scenarios"]
    ann, bo = pausing["users"].values()
    assert (ann["pauses"], ann["paused_s"], ann["kills"]) == (2, about(100, 4), 0)
    assert (ann["delay_max_s"], bo["delay_max_s"]) == (about(40, 3), about(10))
    assert (waiting["name"], waiting["pauses"]) == ("drf, 1 agent, no pausing", 0)
    assert waiting["users"]["bo"]["delay_max_s"] == about(700)


def test_tasks_that_the_trace_marks_as_not_pausable_are_not_paused(replay):
    [scenario] = replay(FULL.format("false") + BURST, *ONE_AGENT)["scenarios"]
    assert (scenario["pauses"], scenario["users"]["bo"]["delay_max_s"]) == (0, about(700))


def test_paused_gang_counts_as_one_pause(replay):
    header = "submit,user,cpus,duration,time_limit,count,pausable,gang\n"
    rows = "0,ann,1,1000,,4,true,true\n" * 2 + "300,bo,1,40,60,4,,\n"
    [scenario] = replay(header + rows, *ONE_AGENT)["scenarios"]
    assert (scenario["pauses"], scenario["paused_s"]) == (1, about(50, 2))


def test_table_shows_pauses_if_there_were_any(write, capsys):
    assert main(["simulate", "replay", str(write(FULL.format("") + BURST)), *ONE_AGENT]) == 0
    assert capsys.readouterr().out.split("\n\n")[1].splitlines()[0].endswith("LOANS    LENT-FOR")


RACKS = "submit,duration,cpus,count,gang,same\n0,100,8,2,true,rack\n"


def test_gang_waits_for_a_whole_rack_although_other_agents_are_free(replay):
    args = "--agents", "3", "--agents-per-rack", "2", "--maintenance", "machine-0", "1s", "500s"
    free, blocked = replay(RACKS.replace("0,100", "0,1,1,1,,\n10,100"), *args)["scenarios"]
    assert (free["delay_max_s"], blocked["delay_max_s"]) == (about(0), about(491, 5))


def test_gpus_count_as_idle_only_while_gpu_work_waits():
    one, two = Resources.of(gpus=1), Resources.of(gpus=2)
    small, large = TraceJob("1", "*", 0, 300, one), TraceJob("2", "*", 200, 900, two)
    alone = summarize([small], Outcome([Start(small, 1, 0.2)]), two)
    both = summarize([small, large], Outcome([Start(small, 1, 0), Start(large, 1, 100)]), two)
    assert (alone["idle_gpu_fraction"], both["idle_gpu_fraction"]) == (None, 0.5)


RESERVED = "submit,role,cpus,duration,time_limit,count,gang\n0,a,1,700,{},24,\n990,b,1,50,,8,true\n"


def test_reservation_among_limited_tasks_starts_on_time_without_a_kill(replay):
    args = *ONE_AGENT, "--reservation", "b", "machine-0", "1000s", "10m"
    baseline, reserved = replay(RESERVED.format(700), *args)["scenarios"]
    assert baseline["roles"]["b"]["delay_max_s"] > 400
    assert reserved["reservations"] == [
        {"role": "b", "start_s": 1000, "end_s": 1600, "delay_s": about(0), "kills": 0}
    ]
    assert reserved["never_started"] == 0


def test_reservation_reports_its_delay_and_the_kills_of_other_roles():
    one, two = Resources.of(cpus=1), Resources.of(cpus=2)
    own, other = TraceJob("1", "b/x", 50, 100, one, 3), TraceJob("2", "a", 0, 900, one)
    starts = [Start(own, 1, 50), Start(own, 1, 57), Start(own, 1, 400)]
    outcome = Outcome(starts, [Kill(other, 1, 10, 10), Kill(other, 1, 90, 100)])
    found = reservation_result(Window("b", 100, 500, bundle=one, count=2), two, outcome)
    assert (found["delay_s"], found["kills"]) == (7, 1)


def test_maintenance_kills_unlimited_tasks_and_keeps_limited_ones_away(replay):
    rows = "0,a,ann,task,1,200,\n0,b,bo,task,1,200,200\n"
    args = *ONE_AGENT, "--maintenance", "machine-0", "100s", "1h"
    ann, bo = replay(HEADER + rows, *args)["scenarios"][1]["users"].values()
    assert (ann["kills"], ann["delay_max_s"]) == (1, about(3700, 5))
    assert (bo["kills"], bo["delay_max_s"]) == (0, about(3700, 5))


def test_usage_half_life_favours_the_user_who_has_used_less(replay):
    trace = "submit,user,cpus,duration,count\n0,ann,2,200,32\n700,bo,2,200,8\n"
    plain, fair = replay(trace, *ONE_AGENT, "--master-flag", "usage-half-life=10m")["scenarios"]
    assert fair["users"]["bo"]["delay_max_s"] < plain["users"]["bo"]["delay_max_s"] - 100


def test_owner_of_a_host_reclaims_it_from_old_tasks(replay, write):
    plan = """schema = 1
consumer = [{ path = "a", borrow = true }, { path = "b", owned_hosts = ["machine-1"], lend = true }]
plan = { name = "p", timezone = "UTC" }
group = [{ name = "all", default = true, slot = "cpus:1" }]
"""
    trace = "submit,duration,cpus,role,count\n0,5000,1,a,16\n500,100,1,b,8\n"
    args = "--agents", "2", "--plan", str(write(plan, "plan.toml"))
    baseline, owned = replay(trace, *args)["scenarios"]
    assert (baseline["kills"], owned["kills"]) == (0, 8)
    assert owned["roles"]["b"]["delay_max_s"] < 60


@pytest.mark.parametrize(
    ("trace", "args", "message"),
    [
        (RACKS, "", "line 2: same: 'rack': requires --agents-per-rack"),
        (RACKS, "--agents-per-rack 1", "does not fit in a rack of 1"),
        (RACKS, "--agents-per-rack 2 --scheduler queue", "requires --scheduler jobs"),
        (RACKS.replace("rack", "zone"), "", "same: 'zone': must be rack or empty"),
        (RACKS.replace("true", "false"), "", "applies only to a gang"),
        (FULL.format("maybe"), "", "pausable: 'maybe'"),
        ("submit,duration,cpus,kind,pausable\n0,1,1,service,yes\n", "", "false for a service"),
        (TWO_ROLES, "--no-pause --scheduler queue", "requires --scheduler jobs"),
        (TWO_ROLES, "--reservation c machine-0 1h 1h", "'c': must be a role of the trace"),
        (TWO_ROLES, "--reservation a machine-2 1h 1h", "from machine-0 to machine-1"),
        (TWO_ROLES, "--reservation a machine-0 soon 1h", "--reservation: 'soon'"),
        (TWO_ROLES, "--reservation a machine-0 1h 0s", "must be a positive duration"),
        (TWO_ROLES, "--reservation a 3xcpus:8 1h 1h", "--reservation"),
        (TWO_ROLES, "--maintenance machine-0 1h 1h " * 2, "is in more than one window"),
    ],
)
def test_invalid_rack_pause_or_window_exits_with_a_specific_error(replay, trace, args, message):
    assert message in replay(trace, "--agents", "2", *args.split(), code=2)
