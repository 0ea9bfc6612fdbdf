"""Host metrics under the names that Mesos uses in /metrics/snapshot."""

from __future__ import annotations

import os


def system() -> dict[str, float]:
    """Return the `system/*` metrics: CPU count, load averages and memory."""
    one, five, fifteen = os.getloadavg()
    page = os.sysconf("SC_PAGE_SIZE")
    return {
        "system/cpus_total": float(os.cpu_count() or 0),
        "system/load_1min": one,
        "system/load_5min": five,
        "system/load_15min": fifteen,
        "system/mem_total_bytes": float(os.sysconf("SC_PHYS_PAGES") * page),
        "system/mem_free_bytes": float(os.sysconf("SC_AVPHYS_PAGES") * page),
    }


def stats() -> dict[str, float]:
    """Return the host metrics under the legacy names of /system/stats.json."""
    return {
        name.removeprefix("system/").replace("load_", "avg_load_"): value
        for name, value in sorted(system().items())
    }


__all__ = ["system"]
