"""Replays with the real job scheduler."""

import json

import pytest

from master.allocator.engine import Engine
from master.simulator.replay import job_player
from master.simulator.replay.formats import read_trace
from master.simulator.replay.summary import Kill, Outcome, Start, summarize
from master.simulator.replay.trace import TraceJob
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
    [scenario] = replay(YOUNG_GANG, *ONE_AGENT)["scenarios"]
    ann, bo = scenario["users"].values()
    killed_s = 20 + bo["delay_mean_s"]
    assert (ann["kills"], bo["kills"]) == (1, 0)
    assert ann["lost_hours"]["cpus"] * 3600 / 4 == about(killed_s - 5)
    assert ann["delay_max_s"] == about(killed_s - 5 + 30)


def test_master_flags_are_compared_with_the_defaults(replay):
    default, off = replay(YOUNG_GANG, *ONE_AGENT, "--master-flag", "revocation=off")["scenarios"]
    assert (default["kills"], off["kills"], off["name"]) == (1, 0, "drf, 1 agent, flags")
    assert off["users"]["bo"]["delay_mean_s"] == about(180)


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
