"""Polling helpers for conditions that have no event, such as a file that appears."""

import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

LIMIT_S: Final = 90.0


def until(done: Callable[[], object], limit_s: float = LIMIT_S) -> None:
    """Poll until `done()` is true. The timeout is generous, for busy machines."""
    started = time.monotonic()
    end = started + limit_s
    while not done():
        now = time.monotonic()
        assert now < end, f"not within {limit_s:g} s"
        # Poll an expensive condition less often: other workers need the CPU.
        time.sleep(min(max(0.01, 10 * (now - started)), 0.05))
        started = time.monotonic()


def gone(pid: int) -> bool:
    """Whether no such process runs (one that nobody has reaped yet counts as gone)."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return True
    return stat.rpartition(")")[2].split()[0] == "Z"
