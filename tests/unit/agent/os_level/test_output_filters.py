"""Which leftover processes are spared as output filters, and what is reported at the limit."""

import contextlib
import os
import subprocess

import psutil
import pytest

from agent.os_level import log_pipes, output_filters
from agent.os_level.output_filters import OutputFilters
from agent.sandboxes.logfile import expected_length
from tests.kit.waiting import until

NOTICE = "mesos-py: killed {}, which read from a pipe and was still running 0 s after the command"


class Task:
    def __init__(self, directory, stack):
        self.directory, self._stack = directory, stack
        self._pipes = log_pipes.LogPipes(str(directory), lambda _: None)
        stack.callback(self._pipes.close)
        logs = [stack.enter_context((directory / name).open("ab")) for name in ("out", "err")]
        owner = (os.getuid(), os.getgid())
        self.ends = self._pipes.create("c1", [], [each.fileno() for each in logs], owner)
        for each in self.ends:
            stack.callback(os.close, each)
        self.filters = OutputFilters(str(directory), "c1")

    def start(self, *argv, is_busy=False, **streams):
        streams = {"stdin": subprocess.PIPE, "stdout": self.ends[0], "stderr": None} | streams
        process = self._stack.enter_context(subprocess.Popen(argv, bufsize=0, **streams))
        self._stack.callback(process.kill)
        until(lambda: is_busy or psutil.Process(process.pid).status() == "sleeping")
        return process

    def end(self):
        """Return the task's stderr, and whether its stdout is marked as incomplete."""
        self._pipes.finish("c1")
        is_cut = expected_length(str(self.directory / "out")) == log_pipes.UNKNOWN_LENGTH
        return (self.directory / "err").read_text(), is_cut


@pytest.fixture
def task(tmp_path):
    with contextlib.ExitStack() as stack:
        yield Task(tmp_path, stack)


def test_only_processes_between_a_pipe_and_the_log_are_spared(task):
    last = task.start("cat")
    first = task.start("cat", stdout=last.stdin)
    daemon = task.start("sleep", "600", stdin=subprocess.DEVNULL, stdout=first.stdin)
    unrelated = task.start("cat", stdout=subprocess.DEVNULL)

    victims = task.filters.choose_victims([first.pid, daemon.pid, unrelated.pid, last.pid])

    assert victims == [daemon.pid, unrelated.pid]


def test_busy_process_is_observed_before_it_is_judged(task, monkeypatch):
    busy = task.start("sh", "-c", "while :; do :; done", stdin=subprocess.DEVNULL, is_busy=True)
    monkeypatch.setattr(output_filters, "_SETTLE_S", 1000)
    assert task.filters.choose_victims([busy.pid]) == []

    monkeypatch.setattr(output_filters, "_SETTLE_S", 0)
    assert task.filters.choose_victims([busy.pid]) == [busy.pid]


@pytest.mark.parametrize(
    ("argv", "unread", "is_cut"),
    [
        pytest.param(["sleep", "600"], b"", False, id="idle"),
        pytest.param(["sleep", "600"], b"line\n", True, id="unread-input"),
        pytest.param(["yes"], b"", True, id="blocked-on-its-output"),
        pytest.param(["sh", "-c", "while :; do :; done"], b"", True, id="computing"),
    ],
)
def test_filter_is_killed_at_the_limit_and_cuts_off_the_log_unless_it_is_idle(
    task, monkeypatch, argv, unread, is_cut
):
    process = task.start(*argv, stdout=task.ends[0], is_busy=argv[0] == "sh")
    process.stdin.write(unread)
    monkeypatch.setattr(output_filters, "LIMIT_S", 0)

    for _ in range(2):
        assert task.filters.choose_victims([process.pid]) == [process.pid]

    assert task.end() == (f"{NOTICE.format(argv[0])} had exited\n", is_cut)
