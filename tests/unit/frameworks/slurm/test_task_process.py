"""When a real task of a step counts as ended, and with which exit code."""

import contextlib
import os
import signal
import subprocess
from types import SimpleNamespace

import pytest

from frameworks.slurm.node.task_process import TaskProcess
from mesos_py.base import output_filters
from tests.kit.output_filters import EXPECTED, FILTERED
from tests.kit.waiting import gone, until, until_asleep


@pytest.fixture
def start(tmp_path):
    with contextlib.ExitStack() as stack:

        def run(script):
            out = stack.enter_context((tmp_path / "out").open("w"))
            # A step resets SIGINT, which the tests ignore if they run in the background.
            argv = ["env", "--default-signal=INT", "bash", "-c", script]
            streams = {"stdin": subprocess.PIPE, "stdout": out}
            child = stack.enter_context(
                subprocess.Popen(argv, cwd=tmp_path, process_group=0, **streams)
            )
            task = TaskProcess(child.pid, child.stdin.fileno())
            stack.callback(task.send, signal.SIGKILL)
            return task

        yield run


def code_of(task):
    codes = [None]
    until(lambda: codes.append(task.exit_code()) or codes[-1] is not None)
    return codes[-1]


def flushing(task):
    until(lambda: task.exit_code() is None and task.is_flushing)
    return task


@pytest.mark.parametrize("script", FILTERED.values(), ids=FILTERED)
def test_task_ends_after_its_output_filter_and_keeps_its_code(start, tmp_path, script):
    task = start(f"{script}; exit 3")

    assert (code_of(task), (tmp_path / "out").read_text(), task.notice) == (3, EXPECTED, "")


def test_daemon_that_inherits_the_tasks_input_is_killed_without_an_error(start, tmp_path):
    task = start("exec 3<&0; sleep 600 <&3 & echo $!")

    assert (code_of(task), task.notice) == (0, "")
    until(lambda: gone(int((tmp_path / "out").read_text())))


def test_detached_daemon_is_killed_only_if_it_keeps_a_filter_waiting(start, tmp_path):
    task = start(
        "export SLURM_TASK_PID=$$; exec > >(sort -n); seq 1000; "
        "setsid sh -c 'echo $$ > holder; exec sleep 600' & "
        "setsid sh -c 'echo $$ > other; exec sleep 600' > /dev/null & "
        "until [ -s holder ] && [ -s other ]; do sleep 0.05; done"
    )

    code = code_of(task)
    holder, other = (int((tmp_path / name).read_text()) for name in ("holder", "other"))
    is_spared = not gone(other)
    os.kill(other, signal.SIGKILL)

    assert (code, (tmp_path / "out").read_text(), is_spared) == (0, EXPECTED, True)
    until(lambda: gone(holder))


@pytest.mark.parametrize(
    ("script", "code"),
    [
        pytest.param("exec 3> >(exec sleep 600); echo lost >&3", 1, id="unread-input"),
        pytest.param("exec 3> >(exec yes > >(exec sleep 600 3<&0 </dev/null))", 1, id="blocked"),
        pytest.param("exec 3> >(read x; exec sleep 600); echo lost >&3", 1, id="read-ahead"),
        pytest.param("echo lost | sleep 600 &", 1, id="background-job-with-unread-input"),
        pytest.param("true | sleep 600 &", 0, id="background-job-with-an-empty-pipe"),
    ],
)
def test_filter_that_is_killed_at_the_limit_fails_the_task_if_it_holds_output(
    start, tmp_path, monkeypatch, script, code
):
    clock = SimpleNamespace(monotonic=lambda: 0.0)
    monkeypatch.setattr(output_filters, "time", clock)
    task = flushing(start(f"{script}\necho $!"))
    until_asleep(int((tmp_path / "out").read_text()))
    clock.monotonic = lambda: output_filters.LIMIT_S

    assert code_of(task) == code
    assert "which still had a pipe as its input 30 s after" in task.notice
    assert ("output may be missing" in task.notice) == bool(code)


def test_daemon_that_is_killed_while_it_feeds_a_filter_does_not_fail_the_task(
    start, tmp_path, monkeypatch
):
    clock = SimpleNamespace(monotonic=lambda: 0.0)
    monkeypatch.setattr(output_filters, "time", clock)
    task = flushing(start("exec > >(exec cat); true | sleep 600 & echo $!"))
    until((tmp_path / "out").read_text)
    until_asleep(int((tmp_path / "out").read_text()))
    clock.monotonic = lambda: output_filters.LIMIT_S

    assert (code_of(task), "killed sleep" in task.notice) == (0, True)


def test_checkpoint_signal_spares_the_filter_of_an_exited_task(start, tmp_path):
    task = flushing(start("exec > >(until [ -e go ]; do sleep 0.05; done; cat); echo a"))

    task.send(signal.SIGUSR1)
    (tmp_path / "go").touch()

    assert (code_of(task), (tmp_path / "out").read_text()) == (0, "a\n")
