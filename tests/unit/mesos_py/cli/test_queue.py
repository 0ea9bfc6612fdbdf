"""The output of `mesos-py queue`, and the opening lines of `mesos-py explain`."""

import json
from unittest.mock import Mock

import pytest

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def _sweep(master):
    waiting = {"state": "waiting", "user": "ann", "name": "[red]\x1b[2J\n", "reason": "no room"}
    waiting["run_state"] = "waiting"
    entries = [waiting | {"number": number} for number in range(1, 26)]
    entries.append(waiting | {"number": 26, "user": "bob", "name": "big", "start_time": 7200})
    master.queue = {"entries": entries, "shares": {"ann\x1b": 0.5}}


def test_table_shortens_each_users_rows_and_prints_names_as_plain_text(cli):
    text = cli("queue").out

    assert (text.count("[red]"), "\x1b" in text) == (20, False)
    assert text.endswith(
        "starts in about 2 h (an estimate)\nann has 5 more waiting; --all lists them.\n"
    )
    assert cli("queue", "--all").out.count("[red]") == 25
    assert len(cli("queue", "--json", "--user", "ann").json["entries"]) == 25


def test_incomplete_queue_exits_with_5(master, cli):
    master.queue["gaps"] = ["no answer"]
    assert cli("queue").code == 5


def test_watch_prints_a_json_line_per_listing_until_interrupted(cli, monkeypatch):
    clock = Mock(sleep=Mock(side_effect=[None, KeyboardInterrupt]))
    monkeypatch.setattr("mesos_py.cli.commands.cluster.queue.time", clock)

    lines = cli("queue", "--watch", "--json").out.splitlines()

    assert [len(json.loads(each)["entries"]) for each in lines] == [26, 26]


def test_explain_opens_with_the_expected_start_and_who_is_ahead(cli):
    assert cli("explain", "26").out.splitlines() == [
        "26 (big) of bob: starts in about 2 h (an estimate)",
        "  ahead in the queue: 25 jobs of ann",
    ]


def test_only_the_largest_shares_are_listed_without_all(master, cli):
    master.queue["shares"] = {f"user{n}": n / 100 for n in range(100)}
    assert "user92 92.0%, and 92 more" in cli("queue").out
    assert "user0 0.0%" in cli("queue", "--all").out


@pytest.mark.parametrize("options", [(), ("--gpus",)])
def test_queue_names_a_server_out_of_service_with_its_work_and_its_remedy(master, cli, options):
    work = {"number": 7, "name": "train", "user": "ann", "run_state": "out of contact"}
    remedy = {"description": "give up its tasks", "command": "mesos-py gone gpu2"}
    outage = {"host": "gpu2", "state": "unreachable", "reason": "Why.", "resources": {"gpus": 2}}
    master.queue["outages"] = [outage | {"entries": [work], "remedies": [remedy]}]
    assert (
        "Out of service: gpu2 (2 GPUs), unreachable. Why.\n"
        "  Affected work: 7 (train) of ann (out of contact)\n"
        "  An operator can give up its tasks: mesos-py gone gpu2\n"
    ) in cli("queue", *options).out


def test_time_left_of_tasks_that_end_at_different_times_is_a_range(master, cli):
    entry = {"run_state": "running", "first_end_time": 600, "end_time": 7200}
    master.queue |= {"time": 0, "entries": [entry]}
    assert "10 min to 2 h" in cli("queue").out
