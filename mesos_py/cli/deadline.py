"""Enforce a command's `--timeout`, even if a network call or a write to stdout blocks."""

from __future__ import annotations

import contextlib
import math
import os
import signal
import threading
import time
from collections.abc import Iterator
from typing import Final

import click

from mesos_py.base.exit_codes import Exit

# How long the process gets to exit cleanly after the timeout, before it is terminated.
GRACE_S: Final = 5.0
# The longest timeout, because much larger values overflow the timers.
_MAX_S: Final = 1e8


class _Expired(BaseException):
    """The deadline has passed. This is a BaseException, so that retry loops do not catch it."""


class Deadline:
    """An optional time limit.

    As a context manager, it kills this process `grace_s` after expiry.
    """

    def __init__(self, timeout_s: float | None, program: str, grace_s: float = GRACE_S) -> None:
        self._grace_s, self._extra_s = grace_s, 0.0
        self._at_s = math.inf if timeout_s is None else time.monotonic() + min(timeout_s, _MAX_S)
        self.program = program
        self._done = threading.Event()
        self.message = f"timed out after {timeout_s or 0:g} s"

    def __enter__(self) -> Deadline:
        if self._at_s < math.inf:
            threading.Thread(target=self._enforce, name="deadline", daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._done.set()

    def extend(self, seconds: float) -> None:
        """Allow more time for an orderly exit."""
        self._extra_s = seconds

    def left_s(self) -> float:
        return max(0.0, self._at_s - time.monotonic())

    def cutoff_s(self) -> float:
        """Return the time left, including the grace period."""
        return self.left_s() + self._grace_s

    @contextlib.contextmanager
    def interrupting(self) -> Iterator[None]:
        """Interrupt blocking code at the deadline, and exit the command with code 124."""
        is_main = threading.current_thread() is threading.main_thread()
        try:
            with contextlib.ExitStack() as stack:
                if self._at_s < math.inf and is_main and hasattr(signal, "setitimer"):
                    previous = signal.signal(signal.SIGALRM, _expire)
                    stack.callback(signal.signal, signal.SIGALRM, previous)
                    stack.callback(signal.setitimer, signal.ITIMER_REAL, 0)
                    signal.setitimer(signal.ITIMER_REAL, self.left_s() or 1e-6)
                yield
        except _Expired:
            click.echo(f"{self.program}: {self.message}, before any task started", err=True)
            raise click.exceptions.Exit(Exit.TIMED_OUT) from None

    def _enforce(self) -> None:
        # Wait in separate steps, so that a process that was suspended past its deadline still gets
        # its grace period.
        wait = self._done.wait
        if not (wait(self.left_s()) or wait(self._grace_s) or wait(self._extra_s)):
            os._exit(Exit.TIMED_OUT)


def _expire(*_: object) -> None:
    raise _Expired
