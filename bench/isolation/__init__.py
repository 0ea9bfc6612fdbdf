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
        by_client = {
            name: latency.measure(root, runs, seconds, hog_processes, send)
            for name, send in (
                ("sleeping client", latency.sleeping_client),
                ("httperf", latency.httperf),
            )
        }
        batch = latency.batch_cpus_beside_a_busy_service(root, 3 * seconds, hog_processes)
        starts = startup.measure(root, runs=1 if quick else 5, launches=5 if quick else 100)
        memory_bytes = memory.measure(root, tasks=20 if quick else 200)
    slowdowns = {client: each.slowdown(latency.CGROUPS) for client, each in by_client.items()}
    return Result(
        name="isolation",
        title=f"isolation: latency next to {hog_processes} busy processes; container overhead",
        rows=[
            *(
                Row(f"{client}, {kind}", Spread.of(values), "ms", kind == latency.ALONE, digits=2)
                for client, results in by_client.items()
                for kind, values in results.samples.items()
            ),
            *(
                Row(f"{client}, use by the {kind}", Spread.of(values), "CPUs", digits=2)
                for client, results in by_client.items()
                for kind, values in results.hog_cpus.items()
            ),
            Row("use by batch work beside a busy service", Spread.of([batch]), "CPUs", digits=2),
            *startup.rows(starts),
            *memory.rows(memory_bytes),
        ],
        aim="the hog adds under 15 % latency under cgroups, with no label or dedicated core",
        reached="; ".join(f"{value:+.0f} % with {client}" for client, value in slowdowns.items()),
        met=max(slowdowns.values()) < 15,
        parameters={"spinning": hog_processes, "page_bytes": latency.PAGE_BYTES},
        details={
            "request_ms": {client: each.samples for client, each in by_client.items()},
            "start_ms": starts.samples,
            "memory_bytes": memory_bytes,
        },
        notes=[*latency.NOTES, *starts.notes],
    )
