"""Task metrics in a shared memory page that the executor can read at any time."""

from __future__ import annotations

import struct
from dataclasses import replace
from mmap import mmap
from typing import Final

from frameworks.rdd.protocol.messages import Metrics, Outcome, Raised, Succeeded

SIZE: Final = 4096
_LAYOUT: Final = struct.Struct("=4q")


class TaskCounters:
    """The worker's counters for its current task."""

    def __init__(self, shared: mmap) -> None:
        self._shared = shared
        self.clear()

    def clear(self) -> None:
        self.records = 0
        self.read_bytes = 0
        self.written_bytes = 0
        self.spilled_bytes = 0
        self.publish()

    def read(self, records: int, size_bytes: int = 0) -> None:
        """Count records and bytes read."""
        self.records += records
        self.read_bytes += size_bytes
        self.publish()

    def wrote(self, size_bytes: int) -> None:
        """Count shuffle bytes written."""
        self.written_bytes += size_bytes
        self.publish()

    def spilled(self, size_bytes: int) -> None:
        """Count bytes spilled to disk."""
        self.spilled_bytes += size_bytes
        self.publish()

    def publish(self) -> None:
        _LAYOUT.pack_into(
            self._shared, 0, self.records, self.read_bytes, self.written_bytes, self.spilled_bytes
        )

    def with_metrics(self, outcome: Outcome, run_s: float, cpu_s: float) -> Outcome:
        if not isinstance(outcome, (Succeeded, Raised)):
            return outcome
        metrics = Metrics(
            run_s=run_s,
            cpu_s=cpu_s,
            read_bytes=self.read_bytes,
            written_bytes=self.written_bytes,
            spilled_bytes=self.spilled_bytes,
            records=self.records,
        )
        return replace(outcome, metrics=metrics)


def records(shared: mmap) -> int:
    """Return the number of records that a worker's current task has read."""
    number: int = _LAYOUT.unpack_from(shared, 0)[0]
    return number
