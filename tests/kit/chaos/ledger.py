"""A write-ahead log of the workload scheduler's actions and events.

Each line is a JSON object with a `kind` (see `workload.py`) and a timestamp `at`. The timestamp is
in seconds since boot, a clock that all hosts share.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

type Entry = dict[str, Any]


def boottime_s() -> float:
    """Return the time on the clock of the ledger and the tasks' marks."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class LedgerFile:
    """The ledger file, to which successive schedulers append."""

    def __init__(self, path: Path) -> None:
        whole = path.read_bytes().rpartition(b"\n") if path.exists() else (b"", b"", b"")
        self._fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o644)
        # Drop a torn last line, which was never acted on.
        os.ftruncate(self._fd, len(whole[0]) + len(whole[1]))

    def write(self, entries: Iterable[Entry]) -> None:
        """Append entries and fsync them."""
        now = round(boottime_s(), 3)
        lines = [json.dumps({"at": now, **entry}) + "\n" for entry in entries]
        if lines:
            os.write(self._fd, "".join(lines).encode())
            os.fsync(self._fd)

    def close(self) -> None:
        os.close(self._fd)


def read(path: Path) -> list[Entry]:
    """Return the entries of all complete lines, or none if the file does not exist."""
    if not path.exists():
        return []
    whole = path.read_bytes().rpartition(b"\n")[0]
    return [json.loads(line) for line in whole.splitlines()]
