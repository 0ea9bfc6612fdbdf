"""Metrics of a daemon's process and work directory."""

from __future__ import annotations

import contextlib
import os
import resource
import time
from pathlib import Path
from typing import Final

import psutil
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric

HELP: Final = {
    "time_seconds": "Unix time on this host",
    "start_time_seconds": "Unix time at which this process started",
    "process_cpu_seconds_total": "CPU time of this process, without its children",
    "process_resident_memory_bytes": "Resident memory of this process",
    "open_fds": "Open file descriptors",
    "max_fds": "Limit on open file descriptors",
    "work_dir_size_bytes": "Size of the work directory's file system",
    "work_dir_free_bytes": "Space on the work directory's file system that any user can fill",
    "work_dir_inodes": "Inodes of the work directory's file system; 0 if it has no fixed number",
    "work_dir_free_inodes": "Free inodes of the work directory's file system",
}


def disk_values(work_dir: Path) -> dict[str, float]:
    """Measure the file system of a work directory. Raises OSError."""
    found = os.statvfs(work_dir)
    return {
        "work_dir_size_bytes": found.f_blocks * found.f_frsize,
        "work_dir_free_bytes": found.f_bavail * found.f_frsize,
        "work_dir_inodes": found.f_files,
        "work_dir_free_inodes": found.f_favail,
    }


class HostMetrics:
    """A collector of process and disk metrics. Its creation time is the reported start time."""

    def __init__(self, prefix: str, work_dir: Path | None) -> None:
        self._prefix = prefix
        self._work_dir = work_dir
        self._started_s = time.time()

    def families(self) -> list[Metric]:
        """Collect the metrics. A value that cannot be read is NaN."""
        values = dict.fromkeys(HELP, float("nan"))
        values["time_seconds"], values["start_time_seconds"] = time.time(), self._started_s
        values["process_cpu_seconds_total"] = time.process_time()
        values["max_fds"] = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        with contextlib.suppress(OSError, psutil.Error):
            values["open_fds"] = psutil.Process().num_fds()
            values["process_resident_memory_bytes"] = psutil.Process().memory_info().rss
        if self._work_dir is not None:
            with contextlib.suppress(OSError):
                values |= disk_values(self._work_dir)
        return [
            (CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily)(
                self._prefix + name, HELP[name], value=value
            )
            for name, value in values.items()
            if self._work_dir is not None or not name.startswith("work_dir_")
        ]
