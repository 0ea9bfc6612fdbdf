"""`mesos-py webfarm status` for a simulated farm, with and without a terminal."""

import os
import pty
import select
import signal
import struct
import subprocess
import sys
import termios
import time
from collections.abc import Iterator
from contextlib import contextmanager
from fcntl import ioctl

import pytest

from frameworks.webfarm.core.policy import Decision
from frameworks.webfarm.core.report import Report
from frameworks.webfarm.state import StateDirectory
from mesos_py.base.exit_codes import Exit
from tests.kit.local import END_WITH_THE_TESTS, LIMIT_S, MESOS_PY, environment
from tests.kit.webfarm.world import World

ROWS, COLUMNS = 24, 120


@pytest.fixture
def state(tmp_path) -> StateDirectory:
    return StateDirectory(tmp_path / "farm")


def show(state: StateDirectory, servers: int, **more: object) -> None:
    """Write a status file as if this process were the running wrapper."""
    world = World(wanted=servers).steps(3)
    report = Report(target=40.0)
    report.record_sample(30.0 * servers, Decision(servers, ""))
    state.write_status({**report.of(world.farm, world.reading(), world.now_s), **more})


class Screen:
    """The terminal output of a command."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self.text = ""

    def until(self, words: str) -> None:
        """Wait until new output contains `words`."""
        self.text, end_s = "", time.monotonic() + LIMIT_S
        while words not in self.text:
            left_s = end_s - time.monotonic()
            ready, _, _ = select.select([self._fd], [], [], max(0.0, left_s))
            assert ready, f"{words!r} does not come: {self.text!r}"
            self.text += os.read(self._fd, 65536).decode(errors="replace")


@contextmanager
def on_terminal(state: StateDirectory) -> Iterator[tuple[Screen, subprocess.Popen[bytes]]]:
    """Run `status --watch` on a terminal for the duration of the block."""
    ours, theirs = pty.openpty()
    ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", ROWS, COLUMNS, 0, 0))
    argv = [*END_WITH_THE_TESTS, *MESOS_PY, "webfarm", "status", "--watch"]
    process = subprocess.Popen(
        [*argv, "--state-dir", str(state.path)],
        stdin=theirs,
        stdout=theirs,
        stderr=theirs,
        env={**environment(), "TERM": "xterm"},
    )
    os.close(theirs)
    try:
        yield Screen(ours), process
    finally:
        if process.poll() is None:
            process.kill()
            process.wait()
        os.close(ours)


def ended_pid() -> int:
    process = subprocess.Popen([sys.executable, "-c", ""])
    process.wait()
    return process.pid


def test_webfarm_status_watch_shows_farm_changes_on_a_terminal_until_ctrl_c(state):
    show(state, 1)
    with on_terminal(state) as (screen, process):
        screen.until("1 of 1 servers; 30.0 sessions/s")
        show(state, 3)
        screen.until("3 of 3 servers; 90.0 sessions/s")
        # The wrapper is killed.
        show(state, 2, pid=ended_pid())
        screen.until("2 of 2 servers")
        screen.until("unmanaged: last updated")
        process.send_signal(signal.SIGINT)
        assert process.wait(LIMIT_S) == Exit.INTERRUPTED


@pytest.mark.extended
def test_webfarm_status_watch_exits_when_the_farm_is_removed(state):
    show(state, 1)
    with on_terminal(state) as (screen, process):
        screen.until("1 of 1 servers")
        state.clear()
        screen.until("does not exist")
        assert process.wait(LIMIT_S) == Exit.NEGATIVE


def test_webfarm_status_watch_without_a_terminal_prints_the_status_once(state):
    show(state, 2, pid=ended_pid())
    argv = [*MESOS_PY, "webfarm", "status", "--watch", "--state-dir", str(state.path)]
    ended = subprocess.run(argv, capture_output=True, text=True, env=environment(), timeout=LIMIT_S)
    assert ended.returncode == Exit.NEGATIVE
    assert "2 of 2 servers" in ended.stdout
    assert "unmanaged: last updated" in ended.stdout
