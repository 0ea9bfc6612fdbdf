"""Benchmark of the web console on a large cluster, in Chromium.

It measures how long a page takes to appear, and how open tabs affect offer latency.
"""

from __future__ import annotations

import shutil
from dataclasses import asdict, replace
from typing import Final

from bench import http
from bench.console.tabs import FLOOR
from bench.http.dashboard import DashboardLoad
from bench.processes import BenchFailed, processes
from bench.report import Result, Row, count_errors
from bench.stats import Spread

MAX_PAGE_MS: Final = 1000.0
LOAD: Final = DashboardLoad(
    agents=10_000, tasks_per_agent=10, probes=8, rounds=6, window_s=12.0, settle_s=3.0
)
QUICK_LOAD: Final = replace(http.QUICK_POLLED, agents=20)


def run(quick: bool) -> Result:
    if shutil.which("chromium") is None:
        raise BenchFailed("requires chromium on PATH")
    load = QUICK_LOAD if quick else LOAD
    with processes() as running:
        found = http.measure_polled(running, load, "bench.console.load")
    pages = found["pages"]
    rows = [
        Row(f"#/{route}", Spread.of(times), "ms", floor=route == FLOOR, digits=0)
        for route, times in pages["shown_ms"].items()
    ]
    slowest_ms = max(row.value.high for row in rows)
    before_ms, after_ms = http.p99s_ms(found["windows"])
    change = after_ms / before_ms - 1
    return Result(
        name="console",
        title=f"console: {load.agents} emulated agents, {load.agents * load.tasks_per_agent} tasks",
        rows=[*rows, *http.latency_rows(found["windows"], f"{load.clients} tabs")],
        aim=(
            f"a page shows in under {MAX_PAGE_MS:.0f} ms, and {load.clients} tabs increase p99 "
            f"offer latency by less than {http.TARGET_INCREASE:.0%}"
        ),
        reached=(
            f"slowest page {slowest_ms:.0f} ms; p99 {before_ms:.2f} ms without tabs, "
            f"{after_ms:.2f} ms with ({change:+.0%})"
        ),
        met=slowest_ms < MAX_PAGE_MS and change < http.TARGET_INCREASE,
        parameters=asdict(load),
        details=found,
        notes=[f"The tabs made {pages['requests']} requests."],
        errors=count_errors("failed requests of the tabs", pages["failed"]),
    )
