"""The tasks that `job logs` selects, and its reports of missing output."""

from unittest import mock

import pytest

from frameworks.jobs.cli.log_tasks import LogTask, TaskFinder, current
from frameworks.jobs.cli.logs import JobLogs
from mesos_py.cli.logs.printer import Options
from mesos_py.errors import NotFound
from mesos_py.operator import LogPart
from mesos_py.v1 import history_pb2
from mesos_py.v1 import types_pb2 as pb

FRAMEWORK = "jobs-" + "0" * 16


def task(task_id, framework=FRAMEWORK, state=pb.TASK_FINISHED):
    return pb.Task(task_id={"value": task_id}, framework_id={"value": framework}, state=state)


def row(task_id, index=0, state="finished"):
    ids = {"task_id": task_id, "framework_id": FRAMEWORK, "agent_id": "S0"}
    return ids | {"index": index, "state": state, "start_time": 1.0}


def operator(live=(), ended=()):
    stored = history_pb2.Tasks(records=[{"task": each} for each in ended])
    return mock.Mock(tasks=lambda *_: live, task_history=lambda _: stored)


def test_current_keeps_an_ended_task_only_until_its_replacement_runs():
    states = [
        (0, "ended"),
        (0, "running"),
        (1, "ended"),
        (1, "ended"),
        (1, "starting"),
        (2, "ended"),
    ]
    tasks = [LogTask(index, n, "", "", "", state) for n, (index, state) in enumerate(states)]
    assert [each.start_s for each in current(tasks, 2)] == [1, 3, 4]


def test_finder_includes_unready_tasks_and_ignores_foreign_ones_with_the_same_prefix():
    history = [task("a.0.1.old"), task("a.0.1.x", "other"), task("a.0.1.b.0.0.x")]
    client = operator([task("a.0.0.new", state=pb.TASK_RUNNING)], history)
    job = {"type": "service", "framework_ids": [], "ended": [row("a.0.1.old", 1)]}
    found = TaskFinder(client, "a.0.", None).find(
        job | {"tasks": [row("a.0.0.new", 0, "starting")]}
    )
    assert {e.task_id: e.state for e in found} == {"a.0.0.new": "running", "a.0.1.old": "ended"}


@pytest.mark.parametrize(
    ("count", "first", "message"),
    [
        (2, NotFound("sandbox", "x"), b"sandbox 'x'"),
        (2, [LogPart(5, b"")], b"log rotation discarded 5 bytes"),
        (3, [], b"the task history lacks 1 instance"),
    ],
)
def test_missing_output_exits_with_5_after_the_rest_is_printed(capfdbinary, count, first, message):
    run = {"run": 1, "state": "succeeded", "instances": count, "succeeded": count, "failed": 0}
    job = {
        "type": "batch",
        "waits": [],
        "task_prefix": "a.",
        "runs": [run],
        "tasks": [],
        "framework_ids": [],
    }
    job["ended"] = [row("a.1.0.x"), row("a.1.1.y", 1)]
    client = operator()
    client.read_log.side_effect = [first, [], [LogPart(0, b"rest")], []]
    options = Options()
    assert JobLogs(job, None, client, options).show() == 5
    captured = capfdbinary.readouterr()
    assert captured.out == b"1.y | rest\n"
    assert message in captured.err


@pytest.mark.parametrize(
    ("stdout", "stderr", "wanted"),
    [
        (False, False, (b"stdout", b"stderr")),
        (True, True, (b"stdout", b"stderr")),
        (True, False, (b"stdout", b"")),
        (False, True, (b"stderr", b"")),
    ],
)
def test_streams_stay_apart_unless_only_one_is_selected(capfdbinary, stdout, stderr, wanted):
    job = {"type": "service", "task_prefix": "a.", "runs": [], "ended": [], "instances": 1}
    job["waits"] = []
    job["tasks"] = [row("a.0.0.x", state="running")]
    client = operator()
    client.read_log = lambda *ids, offset: [LogPart(0, ids[-1].encode())]
    options = Options(from_stdout=stdout, from_stderr=stderr)
    assert JobLogs(job, None, client, options).show() == 0
    assert tuple(capfdbinary.readouterr()) == wanted


@pytest.mark.parametrize(("earlier", "prefix"), [(False, b"6_2"), (True, b"6_2.x")])
def test_submission_output_is_prefixed_with_number_and_index(capfdbinary, earlier, prefix):
    run = {"run": 1, "state": "running", "instances": 3, "succeeded": 0, "failed": 0}
    job = {
        "type": "batch",
        "waits": [],
        "task_prefix": "a.",
        "runs": [run],
        "tasks": [],
        "framework_ids": [],
    }
    job["ended"] = [row("a.1.2.x", 2, "killed") | {"message": "Preempted"}]
    client = operator()
    client.read_log.side_effect = [[LogPart(0, b"epoch 1\n")], []]
    options = Options(earlier=earlier)
    assert JobLogs(job, None, client, options, number=6).show() == 0
    captured = capfdbinary.readouterr()
    assert captured.out == prefix + b" | epoch 1\n"
    assert (b"note: 6_2 killed: Preempted" in captured.err) != earlier


def test_tail_of_a_growing_log_prints_only_the_requested_lines(capfdbinary, monkeypatch):
    job = {"type": "service", "task_prefix": "a.", "runs": [], "ended": [], "instances": 1}
    job["waits"] = []
    job["tasks"] = [row("a.0.0.x", state="running")]
    # The log had three lines when the command measured it.
    monkeypatch.setattr("mesos_py.cli.logs.ranges.end_of", lambda *_: 6)
    client = operator()
    client.read_log = lambda *_, offset, **__: [LogPart(offset, b"1\n2\n3\n4\n5\n"[offset:])]
    options = Options(lines=2, from_stdout=True)
    assert JobLogs(job, None, client, options).show() == 0
    assert capfdbinary.readouterr().out == b"2\n3\n"
