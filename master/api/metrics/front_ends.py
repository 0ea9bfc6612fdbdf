"""Metrics of the master's front-end processes."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import psutil
from prometheus_client.metrics_core import Metric

from master.api.metrics.catalog import family, unlabelled

if TYPE_CHECKING:
    from master.api.frontend.pool import FrontEndPool


def front_end_families(pool: FrontEndPool | None) -> list[Metric]:
    """Collect the metrics of each running front end, and the number of failures."""
    connections, cpu, memory = [], [], []
    for slot, each in sorted(pool.running.items()) if pool is not None else ():
        labels = [str(slot)]
        connections.append((labels, each.connections))
        with contextlib.suppress(OSError, psutil.Error):
            process = psutil.Process(each.pid)
            times = process.cpu_times()
            cpu.append((labels, times.user + times.system))
            memory.append((labels, process.memory_info().rss))
    return [
        family("front_end_connections", connections),
        family("front_end_cpu_seconds_total", cpu),
        family("front_end_resident_memory_bytes", memory),
        *unlabelled({"front_end_failures_total": 0 if pool is None else pool.failures}),
    ]
