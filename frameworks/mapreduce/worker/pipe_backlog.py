"""Measurement of unread bytes in a program's stdin.

A small input fits entirely in the pipe, so the bytes written would overstate progress.
"""

from __future__ import annotations

import fcntl
import os
import sys
import termios
from collections.abc import Callable
from pathlib import Path
from typing import Final

_INT: Final = 4


class PipeBacklog:
    """A probe of one pipe's backlog, which calls `on_activity` when the backlog shrinks."""

    def __init__(self, pipe: int, on_activity: Callable[[], None]) -> None:
        """Identify the pipe from either of its descriptors, which may be closed afterwards."""
        self._pipe = _identity(os.fstat(pipe))
        self._on_activity = on_activity
        self._last = 0

    def bytes_at(self, pid: int) -> int:
        """Return the unread bytes in the pipe, or 0 if it is no longer the stdin of `pid`."""
        found = self._measure(Path("/proc", str(pid), "fd", "0"))
        if found < self._last:
            self._on_activity()
        self._last = found
        return found

    def _measure(self, path: Path) -> int:
        # Open it only briefly: holding an end would suppress the writer's EPIPE or the reader's
        # EOF.
        try:
            if _identity(path.stat()) != self._pipe:
                return 0
            fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        except OSError:
            return 0
        try:
            return int.from_bytes(fcntl.ioctl(fd, termios.FIONREAD, bytes(_INT)), sys.byteorder)
        except OSError:
            return 0  # stdin was replaced between stat and open
        finally:
            os.close(fd)


def _identity(status: os.stat_result) -> tuple[int, int]:
    return status.st_dev, status.st_ino
