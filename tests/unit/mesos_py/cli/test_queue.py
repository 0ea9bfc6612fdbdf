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


def test_summary_names_the_gpu_hosts_that_the_total_leaves_out(master, cli):
    master.queue["gpus"] = [
        {"host": "gpu1", "reason": "too hot", "device": {"problem": "too hot"}},
        *[{"host": "gpu2", "reason": "the agent is disconnected", "device": {}}] * 2,
    ]
    assert "Not in the total: gpu2 (the agent is disconnected)\n" in cli("queue").out
