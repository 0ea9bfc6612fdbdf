"""Benchmark of four frameworks on one shared cluster and on four static partitions.

It follows the macrobenchmark in section 6.1 of the Mesos paper (Hindman et al., NSDI 2011): scaled
down on real daemons and frameworks, and at full size in the simulator.
"""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from dataclasses import asdict
from typing import Final

from bench.report import Result, Row
from bench.sharing import real, simulated
from bench.sharing.plots import draw
from bench.sharing.summary import RESOURCES, Comparison
from bench.sharing.workload import (
    NAMES,
    PUBLISHED_GAIN_PERCENT,
    PUBLISHED_S,
    Scale,
    generate,
)
from bench.stats import Spread, percentile

__all__ = ["draw", "run"]

REAL: Final = Scale(shrink=12, speed=8, merge=2)
QUICK: Final = Scale(shrink=24, speed=200, merge=4, max_jobs=1)
SEEDS: Final = 3
# Above this mean utilization, the host's CPUs lengthen the jobs noticeably.
MAX_HOST_PERCENT: Final = 80.0
# How far below the published speed-up a workload may be.
TOLERANCE: Final = 0.1


def run(quick: bool) -> Result:
    real.require_programs()
    small, full = (QUICK, QUICK) if quick else (REAL, Scale())
    workloads = generate(small, 0)
    static, static_host = real.measure(workloads, small, shared=False)
    shared, shared_host = real.measure(workloads, small, shared=True)
    measured = Comparison(static, shared)
    host = {"static": static_host, "shared": shared_host}
    # The same jobs without launch costs, to separate overhead from the effect of scaling down.
    ideal = simulated.compare(workloads, small.nodes)
    seeds = []
    for seed in range(1 if quick else SEEDS):
        print(f"simulating {full.nodes} nodes, seed {seed}", flush=True)
        seeds.append(simulated.compare(generate(full, seed), full.nodes))
    print("simulating without needs, and with ALS releasing resources per task", flush=True)
    no_needs = simulated.simulate(generate(full, 0), full.nodes, shared=True, needs=False)
    per_task = simulated.simulate(
        generate(full, 0), full.nodes, shared=True, models=simulated.PER_TASK_MODELS, needs=False
    )
    rows = [
        *comparison_rows("real", [measured]),
        *(_host_row(mode, percents) for mode, percents in host.items()),
        *comparison_rows("simulated", seeds),
        *_speedup_rows("simulated, real size", ideal),
        *_speedup_rows("simulated, no needs", Comparison(seeds[0].static, no_needs)),
        *_speedup_rows("simulated, ALS per task", Comparison(seeds[0].static, per_task)),
    ]
    notes = ["Task bodies sleep. Times are multiplied back to the published speed."]
    if max(map(statistics.mean, host.values())) > MAX_HOST_PERCENT:
        notes.append("The host's CPUs were a bottleneck, so the real figures are not reliable.")
    real_title = f"Real frameworks: {small.nodes} agents, {small.speed:g} times as fast"
    return Result(
        name="sharing",
        title="sharing: one shared cluster against four static partitions",
        rows=rows,
        aim=f"the published allocation gains, and {1 - TOLERANCE:.0%} of each published speed-up",
        reached=", ".join(
            [f"{name} {measured.speedup(name):.2f}x" for name in NAMES]
            + [f"{each} {measured.gain_points(each):+.0f} points" for each in RESOURCES]
        ),
        met=meets_target(measured),
        parameters={"real": asdict(small), "simulated": asdict(full), "seeds": len(seeds)},
        details={
            "real": {"title": real_title, **asdict(measured), "host_cpu_percent": host},
            "simulated": {"title": f"Simulator: {full.nodes} nodes, seed 0", **asdict(seeds[0])},
        },
        notes=notes,
    )


def published_speedup(name: str) -> float:
    static_s, shared_s = PUBLISHED_S[name]
    return static_s / shared_s


def meets_target(found: Comparison) -> bool:
    """Return whether the speed-ups and allocation gains are on a par with the published ones."""
    return all(
        found.speedup(name) >= (1 - TOLERANCE) * published_speedup(name) for name in NAMES
    ) and all(found.gain_points(each) >= PUBLISHED_GAIN_PERCENT[each] for each in RESOURCES)


def comparison_rows(part: str, found: Sequence[Comparison]) -> list[Row]:
    """Build rows of the speed-ups and allocation gains, each followed by the published value."""
    rows = []
    for name in NAMES:
        static_s = statistics.median(each.static.job_sum_s(name) for each in found)
        shared_s = statistics.median(each.shared.job_sum_s(name) for each in found)
        speedup = Spread.of([each.speedup(name) for each in found])
        published = Spread.of([published_speedup(name)])
        rows += [
            Row(f"{part}: {name}", speedup, "speed-up", False, _sums(static_s, shared_s), 2),
            Row("  published", published, "speed-up", True, _sums(*PUBLISHED_S[name]), 2),
        ]
    for resource in RESOURCES:
        percents = zip(*(each.allocated_percent(resource) for each in found), strict=True)
        note = "static {:.1f}%, shared {:.1f}%".format(*map(statistics.median, percents))
        gain = Spread.of([each.gain_points(resource) for each in found])
        rows += [
            Row(f"{part}: allocated {resource}", gain, "points gained", note=note),
            Row(
                "  published", Spread.of([PUBLISHED_GAIN_PERCENT[resource]]), "points gained", True
            ),
        ]
    return rows


def _speedup_rows(part: str, found: Comparison) -> list[Row]:
    return [
        Row(f"{part}: {name}", Spread.of([found.speedup(name)]), "speed-up", digits=2)
        for name in NAMES
    ]


def _sums(static_s: float, shared_s: float) -> str:
    return f"static {static_s:,.0f} s, shared {shared_s:,.0f} s"


def _host_row(mode: str, percents: list[float]) -> Row:
    note = f"mean; 95th percentile {percentile(percents, 95):.0f}%"
    return Row(f"real: host CPU, {mode}", Spread.of([statistics.mean(percents)]), "%", note=note)
