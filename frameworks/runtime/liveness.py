"""Process liveness that treats zombies as exited: an init process may never reap them."""

from __future__ import annotations

import time
from typing import Final

import psutil

_POLL_S: Final = 0.05


def is_alive(process: psutil.Process | int) -> bool:
    """Return whether the process, or the process with this PID, is still running."""
    try:
        found = psutil.Process(process) if isinstance(process, int) else process
        return found.is_running() and found.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess, ValueError:
        return False


def wait_for_exit(process: psutil.Process, timeout_s: float) -> bool:
    """Wait for the process to exit; return False on timeout."""
    deadline_s = time.monotonic() + timeout_s
    while is_alive(process):
        if time.monotonic() >= deadline_s:
            return False
        time.sleep(_POLL_S)
    return True
