"""Benchmark of the benefit and cost of isolation.

`latency` measures a web server next to a CPU hog of 256 processes, with and without cgroups.
`startup` measures the start time of each container type. `memory` measures agent and warden memory
per running task.
"""

from __future__ import annotations

from bench.isolation import latency, memory, startup
from bench.isolation.cgroups import bench_root
from bench.report import Result, Row
from bench.stats import Spread


def run(quick: bool) -> Result:
    with bench_root() as root:
        hog_processes = 16 if quick else latency.HOG_PROCESSES
        runs, seconds = (1, 1.0) if quick else (5, 10.0)
        results = latency.measure(root, runs, seconds, hog_processes)
        starts = startup.measure(root, runs=1 if quick else 5, launches=5 if quick else 100)
        memory_bytes = memory.measure(root, tasks=20 if quick else 200)
    slowdown = {
        name: [100 * (value / results.alone - 1) for value in values]
        for name, values in results.samples.items()
    }
    spreads = {name: Spread.of(values) for name, values in slowdown.items()}
    with_groups, without = spreads["cgroups"].median, spreads["posix"].median
    own_core = spreads[latency.OWN_CORE].median
    return Result(
        name="isolation",
        title=f"isolation: latency next to {hog_processes} busy processes; container overhead",
        rows=[
            Row(
                "request, hog under cgroups", Spread.of(results.samples["cgroups"]), "ms", digits=2
            ),
            Row(
                "request, hog under cgroups, dedicated core",
                Spread.of(results.samples[latency.OWN_CORE]),
                "ms",
                digits=2,
            ),
            Row(
                "request, no hog, cgroups",
                Spread.of(results.samples["no hog"]),
                "ms",
                True,
                digits=2,
            ),
            Row(
                "request, hog without isolation",
                Spread.of(results.samples["posix"]),
                "ms",
                digits=2,
            ),
            *startup.rows(starts),
            *memory.rows(memory_bytes),
        ],
        aim="the hog adds at most 30 % latency under cgroups (550 % without isolation)",
        reached=(
            f"{with_groups:+.0f} % with CPU shares, {own_core:+.0f} % with a dedicated core, "
            f"{without:+.0f} % without isolation"
        ),
        met=min(with_groups, own_core) <= 30,
        parameters={"spinning": hog_processes, "page_bytes": latency.PAGE_BYTES},
        details={
            "request_ms": results.samples,
            "start_ms": starts.samples,
            "memory_bytes": memory_bytes,
        },
        notes=[*latency.NOTES, *starts.notes],
    )
