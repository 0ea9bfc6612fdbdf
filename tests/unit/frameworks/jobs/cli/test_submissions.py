"""The commands for submissions, against a scheduler without agents."""

import json
from pathlib import Path

import pytest

from frameworks.jobs.client import JobClient
from frameworks.jobs.core.state import ledger


@pytest.fixture
def submit(cli):
    def run(*options, fields="instances = 4"):
        Path("step.toml").write_text(f"command = 'true'\n{fields}")
        return cli("job", "submit", "step.toml", *options)

    return run


def listed(cli, *arguments):
    return json.loads(cli("job", "submissions", "--json", *arguments).out)["submissions"]


def cancelled():
    return [each.index for each in JobClient().submission(1).records if each.state == "cancelled"]


def test_submit_prints_one_number_per_request_id(submit):
    assert [submit("--request-id", each).out for each in "aab"] == ["1\n", "1\n", "5\n"]


@pytest.mark.parametrize(
    ("fields", "error"),
    [("secret_env = ['UNSET_1']", "UNSET_1"), ("type = 'service'", "type"), ("cpu = -1", "cpu")],
)
def test_submit_refuses_an_invalid_file(cli, submit, fields, error):
    ended = submit(fields=fields)
    assert (ended.code, listed(cli)) == (2, [])
    assert error in ended.err


def test_submissions_are_filtered_by_name_state_and_time(cli, submit):
    submit()
    submit(fields="name = 'any text'")
    cli("job", "cancel", "5")
    assert [each["name"] for each in listed(cli, "--since", "1d")] == ["step", "any text"]
    assert [each["number"] for each in listed(cli, "--name", "step")] == [1]
    assert [each["number"] for each in listed(cli, "--ended")] == [5]
    assert listed(cli, "--until", "1d") == []
    assert [each["index"] for each in listed(cli, "1_2")[0]["records"]] == [2]


@pytest.mark.parametrize(
    ("line", "code", "indices"),
    [
        ("1", 0, [0, 1, 2, 3]),
        ("step-1", 0, [0, 1, 2, 3]),
        ("1_0", 0, [0]),
        ("3", 0, [2]),
        ("1 -i 0-1 -i 3", 0, [0, 1, 3]),
        ("1 --index=", 2, []),
        ("1_4", 2, []),
        ("2_1", 2, []),
        ("1_1 -i 2", 2, []),
        ("1 99", 1, []),
    ],
)
def test_cancel_affects_only_the_selected_indices(cli, submit, line, code, indices):
    submit()
    assert (cli("job", "cancel", *line.split()).code, cancelled()) == (code, indices)


@pytest.mark.parametrize("line", ["requeue 1", "start step-1"])
def test_failed_option_queues_the_unsuccessful_indices(cli, submit, line):
    submit()
    cli("job", "cancel", "1", "-i", "1-2")
    assert "requeued 2 indices" in cli("job", *line.split(), "--failed").out
    assert cancelled() == []


def test_wait_exits_with_the_result_or_a_timeout(cli, submit):
    submit()
    cli("job", "cancel", "1_1")
    assert cli("job", "wait", "1", "--wait-timeout", "1ms").code == 124
    assert cli("job", "wait", "1_1").code == 1


def test_after_takes_numbers_indices_and_job_names(cli, submit):
    submit()
    assert [submit("--after", each).code for each in ("ok:1", "99", "")] == [2, 2, 2]
    submit("--after", "any:1_2", "--after", "step-1")
    assert listed(cli, "5")[0]["after"] == [
        {"number": 1, "outcome": "any", "index": 2},
        {"number": 1, "outcome": "success", "index": None},
    ]


def test_status_prefers_a_number_to_a_job_name(cli, submit):
    submit()
    assert "1_3" in cli("job", "status", "1").out
    JobClient().apply({"name": "1", "type": "service", "command": "true"})
    assert "1_3" in cli("job", "status", "1").out
    assert json.loads(cli("job", "status", "1@", "--json").out)["type"] == "service"


def test_job_list_lists_queued_submissions_and_counts_those_beyond_twenty(cli, submit):
    for _ in range(22):
        submit()
    _, *rows, rest = cli("job", "status").out.splitlines()
    assert [row.split()[3] for row in rows] == ["waiting"] * 20
    assert rest.endswith("has 2 more waiting; `mesos-py job submissions --active` lists them.")


def test_detached_run_is_a_submission(cli, submit):
    submit()
    options = "--after 1 --max-failures 2 --no-rerun --preemption-signal USR2"
    ended = cli("run", "-d", *options.split(), "true")
    (row,) = listed(cli, "5")
    assert (row["name"], row["job"], len(row["after"])) == ("true", ended.out.strip(), 1)
    assert "submission 5" in ended.err
    wanted = {"max_failures": 2, "rerun": False, "preemption_signal": "USR2"}
    assert wanted.items() <= JobClient().export(row["job"]).items()


def test_run_beyond_the_budget_is_refused(cli, submit, scheduler, monkeypatch):
    submit()
    monkeypatch.setattr(ledger, "MAX_OWNER_ACTIVE_BYTES", 1)
    assert (cli("run", "-d", "true").code, len(scheduler.state.jobs)) == (2, 1)


def test_status_of_a_long_array_merges_equal_rows_only_in_the_table(cli, submit):
    submit(fields="instances = 400")
    cli("job", "cancel", "1_7")
    rows = [line.split()[:2] for line in cli("job", "status", "1").out.splitlines()[5:]]
    assert rows == [["1_0-6", "waiting"], ["1_7", "cancelled"], ["1_8-399", "waiting"]]
    assert len(cli("job", "status", "1", "--json").json["submissions"][0]["records"]) == 400


def test_status_that_fills_the_screen_ends_with_the_summary(cli, submit):
    submit(fields="instances = 30")
    cli("job", "cancel", "1", "--index", ",".join(map(str, range(0, 30, 2))))
    assert "15 cancelled" in cli("job", "status", "1").out.splitlines()[-1]


@pytest.mark.parametrize(
    ("line", "code", "advice"),
    [
        ("job cancel 9", 1, "you have no such submission"),
        ("job cancel absent", 1, "you have no such submission"),
        ("job cancel 1_10-399", 1, "`1 --index 10-399`"),
        ("job cancel a", 1, "`mesos-py job stop a`"),
        ("cancel 1", 2, "did you mean 'job cancel'?"),
    ],
)
def test_failed_cancel_says_what_to_write(cli, apply, line, code, advice):
    apply()
    ended = cli(*line.split())
    assert ended.code == code
    assert advice in ended.err


def test_timeout_ends_job_wait(cli, submit):
    submit()
    assert cli("job", "wait", "1", "--timeout", "1ms").code == 124


def test_timeout_with_the_wait_option_gets_a_note(cli, submit):
    submit()
    assert "use --wait-timeout" in cli("job", "requeue", "9", "--wait", "--timeout", "1s").err
    assert "use --wait-timeout" not in cli("job", "requeue", "9", "--wait").err


def test_job_list_equals_status_without_a_name(cli, apply):
    apply()
    listing = cli("job", "list")
    assert (listing.table[1][0], listing.out) == ("a", cli("job", "status").out)


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ("command = '{}'", "command"),
        ("command = ['echo', '{}']", "command"),
        ("command = 'true'\nenv.A = '{}'", "env.A"),
        ("command = 'true'\nsetup = [{{ name = 's', command = '{}' }}]", "setup[0].command"),
    ],
)
def test_submit_refuses_text_that_linux_cannot_pass_to_a_program(cli, fields, field):
    Path("big.toml").write_text(fields.format("é" * 65_536), "utf-8")
    ended = cli("job", "submit", "big.toml")
    assert (ended.code, f"error: {field}: '13107" in ended.err) == (2, True)


def test_submit_refuses_a_name_that_reverses_text_but_accepts_other_scripts(submit):
    assert "must not contain U+202E" in submit(fields=r'name = "a\u202Eb"').err
    assert submit(fields=r'name = "\u0645\u06CC\u200C\u0634\u0648\u062F"').code == 0
