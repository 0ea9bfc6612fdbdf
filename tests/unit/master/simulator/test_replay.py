"""Trace formats, and replays with the queue model."""

import gc
import gzip
import json
import math
import random
import sys

import pytest

from master.allocator.engine import Engine
from master.simulator.replay import timeline
from master.simulator.replay.formats import read_trace
from master.simulator.replay.outcome import Start
from master.simulator.replay.queue_player import play
from master.simulator.replay.role_queue import RoleQueue
from master.simulator.replay.scenario import Scenario
from master.simulator.replay.trace import TraceJob
from mesos_py.cli.main import run as main
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources

pytestmark = pytest.mark.long

HEADER = "submit,duration,cpus,mem,role,count\n"
CSV = HEADER + "0,90,0.5,2048,web,1\n60,3600,2,512,ci,4\n"


def swf(number, submit, wait, run, processors, group, limit=-1):
    times = f"{number} {submit} {wait} {run}"
    return f"{times} {processors} -1 -1 {processors} {limit} -1 1 1 {group} -1 1 -1 -1 -1\n"


@pytest.fixture
def write(tmp_path):
    def write(content, name="trace"):
        path = tmp_path / name
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        return path

    return write


@pytest.fixture
def replay(write, capsys):
    def replay(content, *args, code=0):
        argv = ["simulate", "replay", str(write(content)), "--json", "--scheduler", "queue"]
        assert main([*argv, *args]) == code
        out, err = capsys.readouterr()
        return json.loads(out) if out else err

    return replay


@pytest.mark.parametrize(
    "content",
    [
        CSV,
        b"\xef\xbb\xbf" + CSV.replace("\n", "\r\n").encode(),
        CSV.replace(",", "\t").encode("utf-16"),
        CSV.replace(",", ";").replace("0.5", "0,5") + ";;;;;\n",
        "sep=;\n" + CSV.replace(",", ";"),
        ' Role ,"Count",Submit,Duration,CPUs,Mem,Note,\n'
        'ci,4,2025-03-01 10:01:00,1:00:00,2,512,"a\nb",\n'
        "\nweb,,2025-03-01T10:00:00Z,90s,.5,2GB\n",
    ],
)
def test_all_csv_trace_dialects_parse_to_the_same_jobs(write, content):
    jobs = read_trace(write(content)).jobs
    assert [(j.role, j.submit_s, j.duration_s, j.each, j.count) for j in jobs] == [
        ("web", 0, 90, Resources.of(cpus=0.5, mem=2048), 1),
        ("ci", 60, 3600, Resources.of(cpus=2, mem=512), 4),
    ]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (CSV + "\n5,ten,1,1,a,1\n", "line 5: duration: 'ten'"),
        (CSV + "5,-2,1,1,a,1\n", "line 4: duration: -2"),
        (CSV + "5,1,inf,1,a,1\n", "line 4: cpus: 'inf'"),
        (CSV + "5,1,-2,1,a,1\n", "line 4: cpus: -2"),
        (CSV + '5,1,"1,5",1,a,1\n', "line 4: cpus: '1,5'"),
        (CSV + "5,1,1,5,1,a,1\n", "line 4: .* has 7 fields"),
        (CSV + "5,1\n", "line 4: .* has 2 fields"),
        (CSV + "5,1,1,1,a//b,1\n", "line 4: role"),
        (CSV + "5,1,1,1,a,1.5\n", "line 4: count"),
        (CSV + "2025-01-01,1,1,1,a,1\n", "line 4: submit: .* mixes dates and seconds"),
        (CSV + '5,1,"1\n', "line 4: .* invalid CSV"),
        ("submit,cpus\n", "lacks the column duration"),
        (HEADER, "has no jobs"),
        ("\n", "is empty"),
        ("submit;duration;cpus;mem\n0;1;0.125;4.096\n", "line 2: mem: '4.096': is ambiguous"),
        (HEADER + "1/2/2025,1,1\n1/3/2025,1,1\n", "line 2: submit: .* day or the month first"),
        (HEADER + "13/1/2025,1,1\n1/13/2025,1,1\n", "line 3: submit: '1/13/2025'"),
        ("; header\n" + swf(1, 0, 0, 5, 1, 1) + "2 3\n", "line 3: .* has 2 fields"),
        (swf(1, 0, 0, "x", 1, 1), "line 1: field 4: 'x'"),
        ('[\n{"a": }]', "line 2: .* invalid JSON"),
        ('[{"launched": "x", "ended": 1, "resources": {"cpus": 1}}]', "entry 1: launched"),
        ("[" * 100_000, "too deep"),
    ],
    ids=lambda value: value[-30:],
)
def test_invalid_trace_error_names_the_line_and_field(write, content, message):
    with pytest.raises(InvalidValue, match=message):
        read_trace(write(content))


@pytest.mark.parametrize(
    ("first", "second", "days"),
    [
        ("01.03.2025 00:30", "02.03.2025 12:30:00", 1.5),
        ("2025/03/01 0:30", "2025/03/02 12:30", 1.5),
        ("3/1/25 12:30 AM", "3/14/25 12:30 PM", 13.5),
        ("1/3/2025 0:30", "14/3/2025 12:30", 13.5),
        ("1/3/2025 1:00", "1/3/2025 13:00", 0.5),
    ],
)
def test_locale_specific_date_formats_are_parsed(write, first, second, days):
    text = f"submit;duration;cpus\n{first};1;1\n{second};1;1\n"
    assert [job.submit_s for job in read_trace(write(text)).jobs] == [0, days * 86400]


def test_spreadsheet_serial_dates_in_a_trace_produce_a_note(write):
    assert "spreadsheet dates" in str(read_trace(write(HEADER + "45717.6,1,1\n")).notes)
    assert not read_trace(write(CSV)).notes


def limited(value, header="time_limit"):
    return f'submit,duration,cpus,{header}\n0,100,1,"{value}"\n'


@pytest.mark.parametrize("header", ["Time Limit", "time-limit", "Timelimit", "TIME_LIMIT"])
def test_trace_time_limit_header_is_read_in_other_spellings(write, header):
    assert read_trace(write(limited(120, header))).jobs[0].limit_s == 120


@pytest.mark.parametrize("header", ["time_limt", "Time limit (min)", "TimelimitRaw"])
def test_header_that_resembles_time_limit_is_ignored_with_a_hint(write, header):
    trace = read_trace(write(limited(120, header)))
    assert trace.jobs[0].limit_s == math.inf
    assert f"to read '{header}', add --column 'time_limit={header}'" in trace.notes


@pytest.mark.parametrize(
    ("value", "limit_s"),
    [("100", 100), ("5m", 300), ("36:00:00", 129_600), ("1-12:00:01", 129_601)]
    + [(value, math.inf) for value in ("", "0", "0:00:00", "-1", "UNLIMITED", "inf", "None")],
)
def test_trace_time_limit_is_read_as_seconds_or_no_limit(write, value, limit_s):
    trace = read_trace(write(limited(value)))
    assert (trace.jobs[0].limit_s, trace.notes) == (limit_s, {})


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        ("1,50", "must be seconds"),
        ("1:30", "may be hours or minutes"),
        ("soon", "or empty for no limit"),
    ],
)
def test_unreadable_trace_time_limit_is_rejected_with_its_cause(write, value, reason):
    with pytest.raises(InvalidValue, match=f"line 2: time_limit: .*{reason}"):
        read_trace(write(limited(value)))


def test_trace_time_limit_below_the_duration_is_increased_and_noted(write):
    trace = read_trace(write(limited(2) + "1,100,1,3\n"))
    assert [job.limit_s for job in trace.jobs] == [100, 100]
    assert list(trace.notes.values()) == [2]


def test_swf_jobs_are_read_as_gangs(write):
    text = "; Version: 2\n" + swf(1, 100, 7, 50, 16, 3) + swf(2, 110, -1, -1, 4, 3)
    trace = read_trace(write(gzip.compress(text.encode()), "log.swf.gz"))
    assert [(j.role, j.count, j.gang, j.wait_s) for j in trace.jobs] == [("group-3", 16, True, 7)]
    assert list(trace.notes.values()) == [1]


def test_json_task_listing_is_read_as_jobs(write):
    tasks = [
        {
            "launched": 10,
            "ended": 30,
            "role": "a",
            "resources": {"cpus": 1, "cpus(a)": 1, "ports": "[1-2]"},
        },
        {"launched": 15, "ended": None, "role": None, "resources": {"gpus": 1}},
        {"launched": None, "ended": 16, "resources": {}},
    ]
    jobs = read_trace(write(json.dumps(tasks))).jobs
    assert [(j.role, j.submit_s, j.duration_s, str(j.each)) for j in jobs] == [
        ("a", 0, 20, "cpus:2"),
        ("*", 5, 15, "gpus:1"),
    ]


TWO_ROLES = HEADER + "0,10,1,,a,8\n0,10,1,,b,8\n"
ONE_CPU = ("--agent-resources", "cpus:1")


def test_replay_reports_one_scenario_per_cluster_size(replay):
    large, small = replay(TWO_ROLES, *ONE_CPU, "--agents", "16", "--agents", "4")["scenarios"]
    assert (large["wait_mean_s"], large["makespan_s"]) == (0, 10)
    assert (small["makespan_s"], small["utilization"]) == (40, {"cpus": 1})
    assert [(r["wait_mean_s"], r["utilization"]["cpus"]) for r in small["roles"].values()] == [
        (15, 0.5)
    ] * 2


@pytest.mark.parametrize(
    ("args", "waits"),
    [
        ("--allocator priority --priority b=1", [25, 5]),
        ("--limit a=cpus:1", [35, 8.75]),
        ("--weight b=3", [21.25, 8.75]),
    ],
)
def test_replay_reports_the_baseline_and_the_changed_policy(replay, args, waits):
    scenarios = replay(TWO_ROLES, *ONE_CPU, "--agents", "4", *args.split())["scenarios"]
    assert [[role["wait_mean_s"] for role in each["roles"].values()] for each in scenarios] == [
        [15, 15],
        waits,
    ]


def test_trace_replay_runs_gangs_of_several_roles_in_turn_and_backfills_small_jobs(replay):
    trace = (
        swf(1, 0, 0, 10, 12, 1, limit=10)
        + swf(2, 1, 9, 10, 16, 2)
        + swf(3, 2, 0, 3, 4, 2, limit=5)
        + swf(4, 3, 17, 5, 16, 1)
    )
    result = replay(trace)
    (scenario,) = result["scenarios"]
    assert (scenario["agents"], scenario["makespan_s"], scenario["never_started"]) == (2, 25, 0)
    assert result["recorded"]["wait_mean_s"] == 6.5


@pytest.mark.parametrize("small_role", ["wide", "other"])
@pytest.mark.parametrize("limit", ["", "100"])
def test_a_stream_of_small_jobs_does_not_starve_a_wide_one(replay, small_role, limit):
    rows = ["submit,duration,cpus,role,count,gang,time_limit", "200,600,1,wide,8,true,"]
    rows += [f"{30 * n},100,1,{small_role},1,false,{limit}" for n in range(120)]
    (scenario,) = replay("\n".join(rows), "--agents", "1")["scenarios"]
    # The small jobs wait for the wide one, which would otherwise wait until 3670.
    assert scenario["wait_max_s"] < 700
    assert scenario["never_started"] == 0


@pytest.mark.parametrize(("limit", "wait_s"), [(80, 0), (120, 190), ("", 190)])
def test_job_backfills_only_if_its_time_limit_ends_before_the_waiting_gang_starts(
    write, limit, wait_s
):
    rows = ["submit,duration,cpus,count,gang,time_limit", "0,100,1,6,true,100"]
    rows += ["5,100,1,8,true,100", f"10,50,1,2,true,{limit}"]
    jobs = read_trace(write("\n".join(rows)), None).jobs
    starts = play(jobs, Scenario(1, Resources.of(cpus=8)))
    assert {start.count: start.wait_s for start in starts} == {6: 0, 8: 95, 2: wait_s}


def test_job_without_a_time_limit_may_backfill_capacity_the_waiting_gang_does_not_need(write):
    rows = ["submit,duration,cpus,count,gang,time_limit", "0,100,1,5,true,100"]
    rows += ["5,100,1,6,true,100", "10,500,1,2,true,", "11,500,1,1,true,"]
    jobs = read_trace(write("\n".join(rows)), None).jobs
    starts = play(jobs, Scenario(1, Resources.of(cpus=8)))
    assert {start.count: start.wait_s for start in starts} == {5: 0, 6: 95, 2: 0, 1: 189}


def test_replay_of_a_long_queue_of_jobs_runs_to_completion(replay):
    (scenario,) = replay(HEADER + "0,1,1,,a,1\n" * 250, "--agents", "30")["scenarios"]
    assert (scenario["never_started"], scenario["makespan_s"]) == (0, 2)


def random_trace(seed, gangs=True):
    rng = random.Random(seed)
    rows = [
        f"{rng.randrange(60)},{rng.randrange(20)},{rng.choice((0.5, 1, 2))},"
        f"{rng.choice((10, 400))},{rng.choice('abc')},{rng.randint(1, 3)},"
        f"{gangs and rng.random() < 0.4}\n"
        for _ in range(40)
    ]
    return HEADER.replace("\n", ",gang\n") + "".join(rows)


SMALL = ("--agents", "4", "--agent-resources", "cpus:3;mem:1000")


@pytest.mark.parametrize("policy", ["--limit a=cpus:6", "--guarantee b=cpus:2", "--weight c=4"])
def test_random_traces_do_the_same_total_work_under_any_policy(replay, policy):
    for seed in range(2):
        args = *SMALL, *policy.split(), "--allocator", "lottery"
        baseline, changed = replay(random_trace(seed), *args)["scenarios"]
        work = [each["utilization"]["cpus"] * each["makespan_s"] for each in (baseline, changed)]
        assert work[0] == pytest.approx(work[1])


def test_allocator_without_transactions_replays_only_traces_without_gangs(replay, monkeypatch):
    monkeypatch.setattr(Engine, "claim_gate", lambda *_: None)
    (scenario,) = replay(random_trace(0, gangs=False), *SMALL)["scenarios"]
    assert scenario["never_started"] == 0
    assert "does not accept transactions" in replay(random_trace(0), *SMALL, code=2)


def test_single_role_trace_is_replayed_without_offers(replay, monkeypatch):
    monkeypatch.delattr(RoleQueue, "answer_offers")
    (scenario,) = replay(CSV, "--agents", "100")["scenarios"]
    assert scenario["wait_max_s"] == 0


def test_replayed_tasks_that_never_start_are_an_error(replay):
    result = replay(TWO_ROLES, "--limit", "a=cpus:0.5", code=1)
    assert result["scenarios"][1]["roles"]["a"]["never_started"] == 8


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ("--agent-resources cpus:0.5", "line 2"),
        ("--weight c=1", "with a role of the trace: a, b"),
        ("--weight a=x", "--weight: 'a=x'"),
        ("--priority a=1", "requires --allocator priority"),
        ("--limit a=cpu:1", "the agents have no cpu"),
        ("--allocator none", "--allocator"),
    ],
)
def test_invalid_replay_scenario_option_exits_with_a_specific_error(replay, args, message):
    assert message in replay(TWO_ROLES, *args.split(), code=2)


@pytest.mark.parametrize(
    ("args", "agents", "cpus"),
    [("", 1, 100), ("--agent-resources cpus:16", 7, 16), ("--agents 2", 2, 8)],
)
def test_swf_header_sizes_the_cluster_unless_agents_are_given(replay, args, agents, cpus):
    (scenario,) = replay("; MaxProcs: 100\n" + swf(1, 0, 0, 5, 4, 1), *args.split())["scenarios"]
    assert (scenario["agents"], scenario["agent_resources"]) == (agents, {"cpus": cpus})


@pytest.mark.parametrize("seed", range(2))
def test_starting_lone_jobs_without_a_need_does_not_change_results(replay, monkeypatch, seed):
    args = random_trace(seed), *SMALL, "--limit", "a=cpus:6", "--column", "submit=submit*4.3"
    with_shortcut = replay(*args)
    monkeypatch.setattr(RoleQueue, "start_undeclared", lambda _: False)
    assert replay(*args) == with_shortcut


def test_timeline_averages_allocations_and_waits_per_interval():
    starts = [Start(TraceJob("", "*", 0, 2, Resources.of(cpus=2), count=3), 3, 1.5)]
    assert timeline.allocated(starts, "cpus", timeline.BINS)[:5] == [0, 3, 6, 3, 0]
    assert timeline.waiting(starts, timeline.BINS)[:3] == [3, 1.5, 0]
    assert timeline.wait_by_size(starts, "cpus") == {2: 1.5}


def test_html_report_embeds_its_plots_and_escapes_trace_text(replay, tmp_path):
    path = tmp_path / "report.html"
    replay("submit,duration,cpus,role,<b>\n0,0,1,<script>\n0,0,1,a\n", "--html", str(path))
    # matplotlib keeps its fonts open, which would count as a leak.
    sys.modules["matplotlib.font_manager"]._get_font.cache_clear()
    gc.collect()
    page = path.read_text()
    assert page.count(" src=") == page.count(' src="data:image/svg+xml') == 4
    for tag in ("script", "b"):
        assert f"&lt;{tag}&gt;" in page
        assert f"<{tag}>" not in page


@pytest.mark.parametrize(("name", "message"), [("trace", "overwrite"), ("no/r.html", "folder")])
def test_unusable_report_path_is_rejected(replay, tmp_path, name, message):
    assert message in replay(CSV, "--html", str(tmp_path / name), code=2)


@pytest.mark.parametrize("cell", ["", "NaN", "n/a"])
def test_gpu_job_with_unknown_cpus_is_refused(write, cell):
    with pytest.raises(InvalidValue, match=r"line 3: cpus: .*is unknown, but the job has GPUs"):
        read_trace(write(f"submit,duration,cpus,gpus\n0,60,0,1\n0,60,{cell},1\n"))


def test_unknown_gpus_and_memory_count_as_zero_with_a_note(write):
    trace = read_trace(write("submit,duration,cpus,gpus,mem\n0,60,1,NaN,\n0,60,1,0,n/a\n"))
    assert [job.each for job in trace.jobs] == [Resources.of(cpus=1)] * 2
    assert trace.note_lines() == [
        "jobs with an unknown value of gpus, which was taken as 0: 1",
        "jobs with an unknown value of mem, which was taken as 0: 2",
    ]


def test_composed_and_decomposed_accents_name_one_user(write):
    rows = "submit,duration,cpus,user\n0,1,1,Ren\u00e9\n0,1,1,Rene\u0301\n"
    task = {"launched": 0, "ended": 1, "resources": {"cpus": 1}, "user": "Rene\u0301"}
    jobs = read_trace(write(rows)).jobs + read_trace(write(json.dumps([task]))).jobs
    assert [job.user for job in jobs] == ["Ren\u00e9"] * 3


@pytest.mark.parametrize(
    ("date", "hour"),
    [
        ("4 Mar 2025", 0),
        ("04-MAR-25 09:00", 9),
        ("4 March 2025 13:00:00", 13),
        ("Tuesday, March 4th, 2025, 1:00 PM", 13),
    ],
)
def test_date_with_a_month_name_is_read(write, date, hour):
    trace = read_trace(write(f'submit,duration,cpus\n2025-03-01,1,1\n"{date}",1,1\n'))
    assert trace.jobs[1].submit_s == (3 * 24 + hour) * 3600


@pytest.mark.parametrize(
    ("delimiter", "cell", "seconds", "notes"),
    [
        (",", '"3,600"', 3600, ["read numbers such as 3,600 as 3600"]),
        (";", "3,600", 3.6, ["read numbers such as 3,600 as 3.6"]),
        ("\t", "1,003,600.5", 1_003_600.5, []),
        (";", "3\xa0600,5", 3600.5, []),
        (",", "3'600", 3600, []),
    ],
)
def test_thousands_separator_is_read_and_noted_if_ambiguous(write, delimiter, cell, seconds, notes):
    text = "submit,duration,cpus\n0,{},1\n".replace(",", delimiter).format(cell)
    trace = read_trace(write(text))
    assert (trace.jobs[0].duration_s, trace.note_lines()) == (seconds, notes)
