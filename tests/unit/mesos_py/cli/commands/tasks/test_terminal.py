"""Restoration of the terminal settings after raw mode, however it ends."""

import os
import signal
import struct
import termios
from collections.abc import Iterator
from fcntl import ioctl

import pytest

from mesos_py.cli.commands.tasks import terminal


@pytest.fixture
def tty() -> Iterator[int]:
    ours, theirs = os.openpty()
    yield theirs
    os.close(ours)
    os.close(theirs)


@pytest.fixture(autouse=True)
def usual() -> Iterator[None]:
    """Set the default SIGTERM disposition, as in a process started by a shell."""
    before = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGTERM, before)


def is_raw(fd: int) -> bool:
    return not termios.tcgetattr(fd)[3] & (termios.ICANON | termios.ISIG | termios.ECHO)


def test_raw_terminal_mode_applies_only_inside_its_context_manager(tty):
    before = termios.tcgetattr(tty)
    with terminal.raw(tty):
        assert is_raw(tty)
        assert signal.getsignal(signal.SIGTERM) is not signal.SIG_DFL
    assert termios.tcgetattr(tty) == before
    assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL


def test_terminal_is_restored_after_an_exception(tty):
    before = termios.tcgetattr(tty)
    with pytest.raises(KeyboardInterrupt), terminal.raw(tty):
        raise KeyboardInterrupt
    assert termios.tcgetattr(tty) == before


def test_terminal_is_restored_before_a_signal_ends_the_process(tty, monkeypatch):
    before = termios.tcgetattr(tty)
    raised = []
    monkeypatch.setattr(signal, "raise_signal", lambda n: raised.append((n, is_raw(tty))))
    with terminal.raw(tty):
        handler = signal.getsignal(signal.SIGTERM)
        assert callable(handler)
        handler(signal.SIGTERM, None)
        assert raised == [(signal.SIGTERM, False)]
        assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
    assert termios.tcgetattr(tty) == before


def test_ignored_signal_stays_ignored_in_raw_mode(tty):
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    with terminal.raw(tty):
        assert signal.getsignal(signal.SIGTERM) is signal.SIG_IGN
    assert signal.getsignal(signal.SIGTERM) is signal.SIG_IGN


def test_size_returns_the_terminal_size_or_none_for_other_files(tty, tmp_path):
    ioctl(tty, termios.TIOCSWINSZ, struct.pack("HHHH", 33, 99, 0, 0))
    with (tmp_path / "file").open("w") as file:
        assert terminal.size(file.fileno(), tty) == os.terminal_size((99, 33))
        assert terminal.size(file.fileno()) is None
