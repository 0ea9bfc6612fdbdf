"""Which leftover processes are spared as output filters, and what is reported at the limit."""

import contextlib
import os
import socket
import subprocess
from types import SimpleNamespace

import psutil
import pytest

from agent.os_level import log_pipes
from agent.os_level.output_filters import spare_filters
from agent.sandboxes.logfile import expected_length
from mesos_py.base import output_filters
from tests.kit.waiting import until


class Task:
    def __init__(self, directory, stack, clock):
        self._clock = clock
        self.directory, self._stack = directory, stack
        self._pipes = log_pipes.LogPipes(str(directory), lambda _: None)
        stack.callback(self._pipes.close)
        logs = [stack.enter_context((directory / name).open("ab")) for name in ("out", "err")]
        owner = (os.getuid(), os.getgid())
        self.ends = self._pipes.create("c1", [], [each.fileno() for each in logs], owner)
        for each in self.ends:
            stack.callback(os.close, each)
        self._choose_victims = spare_filters(str(directory), "c1")

    def start(self, *argv, is_busy=False, **streams):
        streams = {"stdin": subprocess.PIPE, "stdout": self.ends[0], "stderr": None} | streams
        process = self._stack.enter_context(subprocess.Popen(argv, bufsize=0, **streams))
        self._stack.callback(process.kill)
        until(lambda: is_busy or psutil.Process(process.pid).status() == "sleeping")
        return process

    def victims_at(self, now_s, *leftovers):
        self._clock.monotonic = lambda: now_s
        chosen = self._choose_victims([each.pid for each in leftovers])
        return [each for each in leftovers if each.pid in chosen]

    def end(self):
        """Return the task's stderr, and whether its stdout is marked as incomplete."""
        self._pipes.finish("c1")
        is_cut = expected_length(str(self.directory / "out")) == log_pipes.UNKNOWN_LENGTH
        return (self.directory / "err").read_text(), is_cut


@pytest.fixture
def task(tmp_path, monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: 0.0)
    monkeypatch.setattr(output_filters, "time", clock)
    with contextlib.ExitStack() as stack:
        yield Task(tmp_path, stack, clock)


def test_only_processes_that_read_a_pipe_or_a_socket_are_spared(task):
    ours, theirs = socket.socketpair()
    with ours, theirs:
        filters = [task.start("cat"), task.start("cat", stdin=theirs, stdout=subprocess.DEVNULL)]
        daemon = task.start("sleep", "600", stdin=subprocess.DEVNULL)
        of_exec = task.start("cat", env={"MESOS_CONTAINER_ID": "c1..editor"})

        assert task.victims_at(0, *filters, daemon, of_exec) == []
        assert task.victims_at(0.1, *filters, daemon, of_exec) == [daemon, of_exec]
        assert task.victims_at(29, *filters) == []
    assert task.end() == ("", False)


def test_filter_of_a_task_without_pipes_is_killed_at_once(task):
    process = task.start("cat")

    assert spare_filters(str(task.directory), "c2")([process.pid]) == [process.pid]


@pytest.mark.parametrize("argv", [["sh", "-c", "while :; do :; done"], ["yes"]])
def test_process_that_computes_or_waits_to_write_gets_two_seconds(task, argv):
    busy = task.start(*argv, stdin=subprocess.DEVNULL, is_busy=argv != ["yes"])

    assert [task.victims_at(now_s, busy) for now_s in (0, 1.9, 2)] == [[], [], [busy]]


def test_filter_is_killed_at_the_limit_and_reported_once(task):
    process = task.start("sleep", "600")

    assert task.victims_at(30, process) == task.victims_at(31, process) == [process]
    notice, is_cut = task.end()
    assert notice.startswith("mesos-py: killed sleep, which still had a pipe as its input 30 s")
    assert (notice.count("\n"), is_cut) == (1, True)


def test_filter_gets_its_time_after_the_one_that_keeps_its_input_open(task):
    last = task.start("cat")
    first = task.start("sleep", "600", stdout=last.stdin)

    assert task.victims_at(30, first, last) == [first]
    assert [task.victims_at(now_s, last) for now_s in (59, 60)] == [[], [last]]


def test_filter_that_feeds_itself_is_killed_after_twice_the_limit(task):
    reading, writing = os.pipe()
    process = task.start("cat", stdin=reading, stdout=writing)
    os.close(reading)
    os.close(writing)

    assert [task.victims_at(now_s, process) for now_s in (59, 60)] == [[], [process]]
