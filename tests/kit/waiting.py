"""Polling helpers for conditions that have no event, such as a file that appears."""

import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

LIMIT_S: Final = 90.0
# After its timeout, a wait continues for such periods while the test's processes are busy.
PERIOD_S: Final = 5.0
# Busy means running or waiting for a CPU for this part of a period, in all threads together.
_BUSY_FRACTION: Final = 0.5
# A process can also be busy without ever finishing.
MAX_TIMEOUTS: Final = 4


class Deadline:
    """A timeout that does not expire while the test's child processes are still working.

    A busy machine slows them by any factor, but a process that is stuck is usually idle.
    """

    def __init__(self, limit_s: float) -> None:
        self._end = time.monotonic() + limit_s
        self._latest = time.monotonic() + MAX_TIMEOUTS * limit_s
        self._busy: dict[str, float] | None = None

    def expired(self) -> bool:
        now = time.monotonic()
        if now < self._end:
            return False
        before, self._busy = self._busy, busy_seconds()
        if before is not None:
            worked_s = sum(s - before.get(thread, 0.0) for thread, s in self._busy.items())
            if worked_s < _BUSY_FRACTION * PERIOD_S or now >= self._latest:
                return True
        self._end = now + PERIOD_S
        return False


def busy_seconds() -> dict[str, float]:
    """Return how long each thread of the descendant processes has run or waited for a CPU."""
    found = {}
    for child in psutil.Process().children(recursive=True):
        with suppress(OSError):  # It has exited.
            for path in Path(f"/proc/{child.pid}/task").glob("*/schedstat"):
                running_ns, waiting_ns, _ = map(int, path.read_text().split())
                found[path.parent.name] = (running_ns + waiting_ns) / 1e9
    return found


def until(done: Callable[[], object], limit_s: float = LIMIT_S) -> None:
    """Poll until `done()` is true, or fail at the `Deadline`."""
    deadline, started = Deadline(limit_s), time.monotonic()
    while not done():
        assert not deadline.expired(), f"not within {limit_s:g} s"
        # Poll an expensive condition less often: other workers need the CPU.
        time.sleep(min(max(0.01, 10 * (time.monotonic() - started)), 0.05))
        started = time.monotonic()


def until_asleep(pid: int) -> None:
    """Wait until a process and all its descendants are blocked at the same time.

    One command of a script can report that it is ready while the shell still starts another.
    """

    def read() -> list[tuple[str, int, int]]:
        root = psutil.Process(pid)
        tree = [root, *root.children(recursive=True)]
        return [(each.status(), each.pid, sum(each.num_ctx_switches())) for each in tree]

    def is_asleep() -> bool:
        resting = (psutil.STATUS_SLEEPING, psutil.STATUS_ZOMBIE)
        try:
            first = read()
            # A reading is not atomic. An equal second one shows that nothing ran in between.
            return all(status in resting for status, _, _ in first) and first == read()
        except psutil.NoSuchProcess:
            return False

    until(is_asleep)


def gone(pid: int) -> bool:
    """Whether no such process runs (one that nobody has reaped yet counts as gone)."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return True
    return stat.rpartition(")")[2].split()[0] == "Z"
