"""A container's CPU, GPU and memory use over its whole life, in bounded memory."""

from __future__ import annotations

from array import array
from bisect import bisect_right
from typing import Final

from agent.core.state.gpu_state import GpuUse
from mesos_py.v1 import history_pb2

MAX_POINTS: Final = 240
# CPU time is counted in ticks, so a rate over a shorter time would be mostly noise.
_MIN_INTERVAL_S: Final = 0.1
_UNKNOWN: Final = -1.0


class UsageSeries:
    """A time series of a container's CPU, GPU and memory use, with at most MAX_POINTS points.

    When the series is full, adjacent points are merged. Merging preserves the total CPU time and
    the memory peaks.
    """

    def __init__(self) -> None:
        # For each point: its monotonic end time, the cumulative CPU time, and its highest memory
        # sample.
        self._ends_s = array("d")
        self._cpu_s = array("d")
        self._mem_mb = array("f")
        # For each point with GPU samples, by its number: the sum and the count of the utilizations,
        # and the highest memory sample.
        self._gpus: dict[int, tuple[float, int, float]] = {}
        self._counter_s = 0.0
        self._samples = 0
        self._samples_per_point = 1

    def add(
        self, now_s: float, counter_s: float, mem_mb: float, gpus: GpuUse | None = None
    ) -> None:
        """Record a sample.

        `counter_s` is the cumulative CPU time. It can decrease when a process exits, and a decrease
        counts as no CPU use.
        """
        cpu_s = (self._cpu_s[-1] if self._cpu_s else 0.0) + max(0.0, counter_s - self._counter_s)
        self._counter_s = counter_s
        if self._samples % self._samples_per_point:
            del self._ends_s[-1], self._cpu_s[-1]
            mem_mb = max(mem_mb, self._mem_mb.pop())
        elif len(self._ends_s) == MAX_POINTS:
            del self._ends_s[::2], self._cpu_s[::2]
            self._mem_mb = array("f", map(max, self._mem_mb[::2], self._mem_mb[1::2], strict=False))
            self._samples_per_point *= 2
            points, self._gpus = self._gpus, {}
            for n, values in points.items():
                self._add_gpus(n // 2, *values)
        self._samples += 1
        self._ends_s.append(now_s)
        self._cpu_s.append(cpu_s)
        self._mem_mb.append(mem_mb)
        if gpus is not None and (gpus.utilization, gpus.memory_bytes) != (None, None):
            used_mb = _UNKNOWN if gpus.memory_bytes is None else gpus.memory_bytes / 2**20
            count = int(gpus.utilization is not None)
            self._add_gpus(len(self._ends_s) - 1, gpus.utilization or 0.0, count, used_mb)

    def _add_gpus(self, n: int, percents: float, count: int, used_mb: float) -> None:
        old = self._gpus.get(n, (0.0, 0, _UNKNOWN))
        self._gpus[n] = old[0] + percents, old[1] + count, max(old[2], used_mb)

    def fill(self, usage: history_pb2.TaskDetails.Usage, created_s: float, since_s: float) -> None:
        """Copy the points after `since_s` to `usage`. `created_s` is the container's start time."""
        for n in range(bisect_right(self._ends_s, since_s), len(self._ends_s)):
            start_s, before_s = (self._ends_s[n - 1], self._cpu_s[n - 1]) if n else (created_s, 0)
            interval_s = max(_MIN_INTERVAL_S, self._ends_s[n] - start_s)
            usage.seconds.append(self._ends_s[n] - since_s)
            usage.cpus.append((self._cpu_s[n] - before_s) / interval_s)
            usage.mem_mb.append(self._mem_mb[n])
            if self._gpus:
                percents, count, used_mb = self._gpus.get(n, (0.0, 0, _UNKNOWN))
                usage.gpu_percent.append(percents / count if count else _UNKNOWN)
                usage.gpu_mem_mb.append(used_mb)
