"""Mark the period in which a task's inputs are written, by the clock of the file system."""

from __future__ import annotations

import os
import time
from typing import Final

# Longer than the tick of the kernel's clock for file times, which is at most 10 ms.
_MAX_WAIT_MS: Final = 20


def now_ns(directory: int) -> int:
    """Return the change time that a file in an open directory would get now."""
    os.utime(directory)
    return os.fstat(directory).st_ctime_ns


def next_tick_ns(directory: int) -> int:
    """Return a time that is later than all changes so far, and no later than any to come.

    This blocks for some milliseconds. If the file system's clock is too coarse to wait for, the
    last inputs count as changed files.
    """
    start_ns = now_ns(directory)
    for _ in range(_MAX_WAIT_MS):
        if (found_ns := now_ns(directory)) > start_ns:
            return found_ns
        time.sleep(0.001)
    return start_ns
