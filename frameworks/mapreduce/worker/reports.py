"""Attempt counters and the Hadoop Streaming reporter protocol on stderr.

    reporter:counter:<group>,<counter>,<amount>
    reporter:status:<text>

All other lines go to the log unchanged.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable
from typing import Final

from frameworks.mapreduce.model.work import Counters

TASKS: Final = "org.apache.hadoop.mapreduce.TaskCounter"
FILES: Final = "org.apache.hadoop.mapreduce.FileSystemCounter"

MAX_COUNTERS: Final = 1000
MAX_NAME: Final = 200
MAX_STATUS: Final = 500
# Longer lines cannot be reports, and are logged in pieces.
MAX_LINE: Final = 64 * 1024
MAX_LOG: Final = 64 * 1024 * 1024
TAIL: Final = 8 * 1024

_REPORT: Final = b"reporter:"
_COUNTER: Final = re.compile(r"reporter:counter:([^,]+),(.+),\s*(-?\d{1,18})\s*")


class TaskCounters:
    """An attempt's counters, bounded in number and name length."""

    def __init__(self) -> None:
        self._groups: dict[str, dict[str, int]] = {}
        self._names = 0

    def add(self, group: str, name: str, amount: int = 1) -> bool:
        """Increment a counter, returning False if creating it would exceed `MAX_COUNTERS`."""
        group, name = group[:MAX_NAME], name[:MAX_NAME]
        counters = self._groups.get(group, {})
        if name not in counters:
            if self._names >= MAX_COUNTERS:
                return False
            self._names += 1
            counters = self._groups.setdefault(group, counters)
        counters[name] = counters.get(name, 0) + amount
        return True

    def task(self, name: str, amount: int) -> None:
        self.add(TASKS, name, amount)

    def put_task(self, name: str, amount: int) -> None:
        self.put(TASKS, name, amount)

    def put(self, group: str, name: str, amount: int) -> None:
        """Set a counter to `amount`."""
        self.add(group, name, amount - self._groups.get(group, {}).get(name, 0))

    def all(self) -> Counters:
        return {group: dict(counters) for group, counters in self._groups.items()}


class Reports:
    """A handler that splits program stderr into reports and log output.

    `log` receives up to `MAX_LOG` bytes and then a truncation notice. The tail is always kept for
    failure messages.
    """

    def __init__(self, counters: TaskCounters, log: Callable[[bytes], object]) -> None:
        self.status = ""
        self._counters = counters
        self._log = log
        self._logged = 0
        self._tail: deque[bytes] = deque()
        self._tail_bytes = 0
        self._full = False

    def program(self) -> Stderr:
        """Return a separate line buffer for one program, since programs' output can interleave."""
        return Stderr(self)

    @property
    def tail(self) -> str:
        """The last lines of stderr, excluding reports."""
        data = b"".join(self._tail)
        if len(data) > TAIL:
            data = data[-TAIL:].partition(b"\n")[2] or data[-TAIL:]
        return data.decode("utf-8", "replace")

    def log_message(self, text: str) -> None:
        """Write a framework message to the attempt's log."""
        self._log(f"[mapreduce] {text}\n".encode())

    def handle_line(self, line: bytes) -> None:
        """Apply a reporter line, or log any other line."""
        if not line.startswith(_REPORT):
            self.log_output(line)
            return
        text = line.decode("utf-8", "replace").rstrip("\r\n")
        if text.startswith("reporter:status:"):
            self.status = text.partition(":status:")[2][:MAX_STATUS]
            return
        found = _COUNTER.fullmatch(text)
        if found is None:
            self.log_output(line)
        elif not self._counters.add(found[1], found[2], int(found[3])) and not self._full:
            self._full = True
            self.log_message(f"more than {MAX_COUNTERS} counters: ignoring new ones")

    def log_output(self, data: bytes) -> None:
        """Append ordinary output to the log and the tail."""
        self._tail.append(data[-TAIL:])
        self._tail_bytes += min(len(data), TAIL)
        while self._tail_bytes - len(self._tail[0]) >= TAIL:
            self._tail_bytes -= len(self._tail.popleft())
        if self._logged <= MAX_LOG < self._logged + len(data):
            self.log_message(f"log truncated after {MAX_LOG} bytes")
        self._logged += len(data)
        if self._logged <= MAX_LOG:
            self._log(data)


class Stderr:
    """A line buffer for one program's stderr."""

    def __init__(self, reports: Reports) -> None:
        self._reports = reports
        self._rest = b""

    def feed(self, data: bytes) -> None:
        """Process the complete lines in `data` and buffer the remainder."""
        data = self._rest + data
        cut = data.rfind(b"\n") + 1
        self._rest = data[cut:]
        if _REPORT in data[:cut]:
            for line in data[:cut].splitlines(keepends=True):
                self._reports.handle_line(line)
        elif cut:
            self._reports.log_output(data[:cut])
        if len(self._rest) > MAX_LINE:
            self._reports.log_output(self._rest)
            self._rest = b""

    def end(self) -> None:
        """Flush an unterminated last line at EOF."""
        if self._rest:
            self._reports.handle_line(self._rest + b"\n")
            self._rest = b""
