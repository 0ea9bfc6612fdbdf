"""The arguments of `job exec`, and its choice of a task."""

import pytest

from frameworks.jobs.cli.group import command as job
from mesos_py.cli.instances import choose
from mesos_py.errors import Conflict


def task(task_id, state="running", **fields):
    row = {"task_id": task_id, "state": state, "ready": state == "running", "host": "h"}
    return row | {"index": 0, "run": 0, "canary": False, "start_time": 1.0} | fields


@pytest.mark.parametrize(
    "tasks",
    [
        [task("wanted"), task("new", "starting", start_time=2.0)],
        [task("wanted"), task("new", canary=True, start_time=2.0)],
        [task("wanted", start_time=2.0), task("old")],
        [task("wanted", "starting"), task("old", "stopping"), task("lost", "unreachable")],
        [task("wanted"), task("scaled-down", "stopping", index=1)],
    ],
)
def test_ready_task_is_preferred_during_an_update(tasks):
    assert choose({"name": "a", "tasks": tasks}, None)["task_id"] == "wanted"


@pytest.mark.parametrize("index", [None, 2])
def test_ambiguous_or_unknown_instance_is_refused_with_the_choices(index):
    status = {"name": "a", "tasks": [task("x"), task("y", "starting", index=1)]}
    with pytest.raises(Conflict, match=r"0 \(running on h, task x\), 1 \(starting on h, task y\)"):
        choose(status, index)


@pytest.mark.parametrize("start", ["a --index 1 --", "--index 1 a --", "--index 1 a"])
def test_command_keeps_its_own_options(start):
    given = job.commands["exec"].make_context("exec", f"{start} grep -i -- x".split()).params
    assert (given["task"], given["index"], given["interactive"]) == ("a", 1, False)
    assert given["command"] == ("grep", "-i", "--", "x")


def test_short_index_option_of_job_logs_is_refused_with_advice(cli):
    assert "write --index 1" in cli("job", "exec", "a", "-i", "1", "--", "ls").err
