"""Attribute the difference between real and simulated speed-ups to its causes.

The simulator repeats a real run twice, at the real size. The first simulation shows the effect of
the smaller cluster. In the second, each workload holds as much CPU time as it did in the real run,
where processes take time to start and exit. What then remains is the effect of scheduling delays.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from bench.report import Row
from bench.sharing.simulated import simulate
from bench.sharing.summary import Comparison, Run
from bench.sharing.workload import NODE_CPUS, Workload
from bench.stats import Spread


def repeat(real: Run, workloads: Sequence[Workload], nodes: int, shared: bool) -> tuple[Run, Run]:
    """Simulate a real run without its overhead, and then with it."""
    ideal = simulate(workloads, nodes, shared=shared)
    # A workload that is shorter than the sampling interval appears to hold nothing.
    slowed = [
        each.stretched(max(1.0, real.held_s(each.name) / held_s))
        if (held_s := ideal.held_s(each.name))
        else each
        for each in workloads
    ]
    return ideal, simulate(slowed, nodes, shared=shared)


def rows(parts: Mapping[str, Comparison], workloads: Sequence[Workload], nodes: int) -> list[Row]:
    """Build rows of each part's speed-ups and of its unallocated CPUs."""
    found = []
    for part, runs in parts.items():
        for each in workloads:
            static, shared = (
                run.held_s(each.name) * nodes * NODE_CPUS / each.work_s
                for run in (runs.static, runs.shared)
            )
            note = f"CPU time held per second of work: static {static:.2f}, shared {shared:.2f}"
            speedup = Spread.of([runs.speedup(each.name)])
            found.append(Row(f"{part}: {each.name}", speedup, "speed-up", note=note, digits=2))
        free = 100 - runs.allocated_percent("cpus")[1]
        found.append(Row(f"{part}: unallocated CPUs, shared", Spread.of([free]), "%"))
    return found
