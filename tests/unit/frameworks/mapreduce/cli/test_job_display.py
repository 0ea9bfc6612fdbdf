"""Display of jobs and tasks: progress lines, tables and the final summary."""

import pytest

from frameworks.mapreduce.cli import display, rows, status
from frameworks.mapreduce.client import report
from frameworks.mapreduce.core.views import AttemptView, JobView, PhaseView, TaskView, Trouble
from frameworks.mapreduce.model.work import Failure

JOB = "job_20261128141500_0001"


def view(state="running", **more):
    fields = {
        "job_id": JOB,
        "name": "words",
        "user": "u",
        "priority": "normal",
        "output": "file:///out",
        "state": state,
        "submitted_s": 100.0,
        "started_s": 101.0,
        "ended_s": 0.0,
        "maps": PhaseView(total=40, waiting=24, running=4, done=12, progress=0.345),
        "reduces": PhaseView(total=2, waiting=2),
    }
    return JobView(**{**fields, **more})


def attempt(number=0, state="running", **more):
    fields = {
        "attempt": f"attempt_20261128141500_0001_m_000000_{number}",
        "agent_id": "a",
        "hostname": "node-1",
        "worker_id": "w",
        "locality": "host",
        "state": state,
        "twin": False,
        "launched_s": 100.0,
        "started_s": 102.0,
        "progress": 0.5,
    }
    return AttemptView(**{**fields, **more})


def task(state, *attempts, number=0):
    return TaskView(
        task_id=f"task_20261128141500_0001_m_{number:06}",
        kind="map",
        number=number,
        state=state,
        where="file:///in bytes 0 to 9",
        failures=0,
        attempts=attempts,
    )


FAILURE = Failure(
    blame="program",
    message="exit code 1",
    details="Traceback (most recent call last):\nValueError: no",
    where="file:///in bytes 0 to 9",
    log="/logs/x",
)


# ---- While it runs -----------------------------------------------------------------------


def lines_of(capsys):
    return capsys.readouterr().err.splitlines()


def test_progress_lines_are_printed_on_change_and_rate_limited(capsys):
    now = [0.0]
    shown = display.LineDisplay(lambda: now[0])
    for at, done in ((10.0, 12), (11.0, 13), (16.0, 13), (30.0, 13)):
        now[0] = at
        shown.update(view(maps=PhaseView(total=40, running=4, done=done, progress=0.3)), ())
    output = lines_of(capsys)
    assert len(output) == 2
    assert output[0].startswith("mapreduce: map 30% (12 of 40 done, 4 running); reduce 0%")
    assert "13 of 40" in output[1]


def test_failed_attempt_is_printed_once_with_its_host(capsys):
    shown = display.LineDisplay(lambda: 0.0)
    failed = [task("running", attempt(state="failed", failure=FAILURE), attempt(1))]
    shown.update(view(), failed)
    shown.update(view(), failed)
    output = [line for line in lines_of(capsys) if " failed: " in line]
    assert output == [
        "mapreduce: attempt_20261128141500_0001_m_000000_0 on node-1 failed: exit code 1"
    ]


def test_unchanged_waiting_reason_is_printed_only_once(capsys):
    shown = display.LineDisplay(lambda: 0.0)
    for _ in range(3):
        shown.update(view(waiting_for="needs 8192 MB, largest offer seen 4096 MB"), ())
    assert sum("needs 8192 MB" in line for line in lines_of(capsys)) == 1


def test_failed_job_summary_starts_with_the_programs_error_output(capsys):
    cause = attempt(state="failed", failure=FAILURE)
    sibling = attempt(1, state="killed", why=f"stopped since {cause.attempt} had failed")
    display.QuietDisplay().end(
        view("failed", failure=FAILURE, failed_attempt=cause.attempt, failed_host="node-1"),
        [task("failed", cause), task("waiting", sibling, number=1)],
    )
    output = lines_of(capsys)
    assert output[:2] == ["Traceback (most recent call last):", "ValueError: no"]
    assert output[3:] == [
        f"{JOB} failed: exit code 1",
        "  input:   file:///in bytes 0 to 9",
        f"  attempt: {cause.attempt}",
        "  host:    node-1",
        "  log:     /logs/x",
        f"  killed as a result: {sibling.attempt}",
    ]


def test_successful_job_summary_has_the_output_path_and_counters():
    counters = {
        "org.apache.hadoop.mapreduce.TaskCounter": {"MAP_INPUT_RECORDS": 5000},
        "mine": {"b": 2, "a": 1},
    }
    output = display.end_lines(view("succeeded", ended_s=102.0, counters=counters))
    assert output[0] == f"mapreduce: {JOB} succeeded after 2.0 s (2,500 records/s): file:///out"
    assert output[1:5] == ["Counters:", "  mine", "    a=1", "    b=2"]


def test_progress_bar_display_runs_without_errors(capsys, monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("COLUMNS", "120")
    for name in ("FORCE_COLOR", "TTY_COMPATIBLE", "TTY_INTERACTIVE"):
        monkeypatch.setenv(name, "1")
    bars = display.BarDisplay(lambda: 0.0)
    bars.begin(JOB)
    bars.update(view(), ())
    finished = view("succeeded", ended_s=102.0)
    bars.end(finished, ())

    # Rich shows the cursor again after its last frame, and then erases one line per bar.
    drawn, _, rest = capsys.readouterr().err.rpartition("\x1b[?25h")
    assert "12 of 40 done" in drawn
    assert "0 of 2 done" in drawn
    *erased, summary = rest.split("\x1b[1A\x1b[2K")
    assert len(erased) == 2
    assert display.end_lines(finished)[0] in summary


@pytest.mark.parametrize(
    ("phase", "words"),
    [
        (
            PhaseView(total=4, done=1, running=2, eta_s=75.0),
            "1 of 4 done, 2 running, 1 min 15 s left",
        ),
        (PhaseView(total=4, done=1, waiting=3), "1 of 4 done, 3 waiting"),
        (PhaseView(total=4, done=4, attempts_failed=1), "4 of 4 done, 1 attempt failed"),
    ],
)
def test_progress_bar_label_summarizes_task_counts_and_time_left(phase, words):
    assert display.format_bar_label(view(), phase) == words


def test_record_rate_is_records_per_elapsed_second():
    rate = display.Rate("MAP_INPUT_RECORDS")
    group = "org.apache.hadoop.mapreduce.TaskCounter"
    assert rate.format(view(), 100.0) == ""
    counters = {group: {"MAP_INPUT_RECORDS": 4000}}
    assert rate.format(view(counters=counters), 102.0) == "2,000 records/s"


# ---- Tables ----------------------------------------------------------------------------------


def test_task_row_shows_the_current_attempt_and_the_last_failure():
    row = rows.task_row(
        task("running", attempt(state="failed", failure=FAILURE), attempt(1)), 105.0
    )
    assert (row["attempts"], row["host"], row["done"], row["time"]) == (2, "node-1", "50%", "3.0s")
    assert row["note"] == "exit code 1"
    done = rows.task_row(task("done", attempt(state="done", ended_s=110.0)), 200.0)
    assert (done["done"], done["time"], done["note"]) == ("100%", "8.0s", "")


def test_row_of_an_unstarted_task_has_no_host():
    row = rows.task_row(task("waiting"), 105.0)
    assert (row["host"], row["attempts"], row["time"]) == ("", 0, "")


def test_task_listing_is_sorted_failed_first_and_done_last():
    found = status.sort_by_state(
        [task("done"), task("waiting", number=1), task("failed", number=2)]
    )
    assert [each.state for each in found] == ["failed", "waiting", "done"]


def test_job_status_shows_name_locality_waiting_reason_and_tasks(capsys):
    maps = PhaseView(total=4, done=4, on_host=3, on_rack=0, elsewhere=1, progress=1.0)
    status.show_job(view(maps=maps, waiting_for="no offers"), [task("done", attempt())], 105.0)
    shown = capsys.readouterr().out
    assert f"{JOB}  words" in shown
    assert "75% of 4 attempts data-local" in shown
    assert "no offers" in shown
    assert "map 0" in shown


def test_job_row_shows_map_progress_first_error_line_and_age():
    row = rows.job_row(view("failed", why="exit code 1\nmore"), 130.0)
    assert (row["map_words"], row["note"], row["age"]) == ("12/40", "exit code 1", "30s")
    assert rows.job_json(view())["maps"]["total"] == 40


def test_output_commit_error_is_shown_in_list_status_and_progress(capsys):
    """Show the action, cause, start time, number of tries and next retry in each display."""
    trouble = Trouble(
        what="committing the job",
        why="OSError: away",
        tries=7,
        since_s=60.0,
        next_s=110.0,
        until_s=660.0,
    )
    since, until = report.format_clock(60.0), report.format_clock(660.0)
    facts = f"7 tries since {since}, next in 8 s, giving up at {until}"
    words = f"committing the job failed: OSError: away ({facts})"
    found = view("finishing", trouble=trouble)
    assert rows.job_row(found, 102.0)["note"] == f"output: {words}"
    status.show_job(found, [], 102.0)
    assert f"trouble:   {words}" in capsys.readouterr().out
    now_s = [102.0]
    shown = display.LineDisplay(lambda: now_s[0])
    for later_s in (0.0, 1.0, 60.0):
        now_s[0] += later_s
        shown.update(found, ())
    output = [line for line in capsys.readouterr().err.splitlines() if "committing the job" in line]
    assert output[0] == f"mapreduce: output file:///out: {words}"
    assert len(output) == 2
