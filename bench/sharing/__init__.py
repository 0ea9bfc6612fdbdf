"""Benchmark of four frameworks on one shared cluster and on four static partitions.

It follows the macrobenchmark in section 6.1 of the Mesos paper (Hindman et al., NSDI 2011): scaled
down on real daemons and frameworks, and at full size in the simulator.
"""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import asdict
from multiprocessing import get_context
from typing import Final

from bench.report import Result, Row, step
from bench.sharing import overhead, real, simulated
from bench.sharing.plots import draw
from bench.sharing.summary import RESOURCES, Comparison, by_seed
from bench.sharing.workload import (
    ALS,
    FACEBOOK,
    LARGE,
    MPI,
    NAMES,
    PUBLISHED_GAIN_PERCENT,
    PUBLISHED_S,
    Scale,
    experiments,
    generate,
)
from bench.stats import Spread, percentile
from mesos_py.base import gc_tuning

__all__ = ["draw", "run"]

REAL: Final = Scale(shrink=12, speed=8, merge=2)
QUICK: Final = Scale(shrink=24, speed=200, merge=4, max_jobs=1)
SEEDS: Final = 3
# Above this mean utilization, the host's CPUs lengthen the jobs noticeably.
MAX_HOST_PERCENT: Final = 80.0
# The minimum median speed-up of each workload, when it runs on the real frameworks.
TARGETS: Final = {FACEBOOK: 1.14, LARGE: 1.9, ALS: 1.26, MPI: 0.96}
OF_SIMULATED: Final = 0.9


def run(quick: bool) -> Result:
    real.require_programs()
    small, full = (QUICK, QUICK) if quick else (REAL, Scale())
    seeds = 1 if quick else SEEDS
    measured, host = _measure_real(small, seeds)
    modelled, causes = _simulate(full, small, measured[0], seeds)
    parts = {n: median_speedup(measured, n) / median_speedup(modelled, n) for n in NAMES}
    rows = [
        *comparison_rows("real", measured),
        *(_host_row(mode, percents) for mode, percents in host.items()),
        *comparison_rows("simulated", modelled),
        *causes,
    ]
    notes = ["Task bodies sleep. Times are multiplied back to the published speed."]
    if max(map(statistics.mean, host.values())) > MAX_HOST_PERCENT:
        notes.append("The host's CPUs were a bottleneck, so the real figures are not reliable.")
    real_title = f"Real frameworks: {small.nodes} agents, {small.speed:g} times as fast, seed 0"
    return Result(
        name="sharing",
        title="sharing: one shared cluster against four static partitions",
        rows=rows,
        aim=f"{OF_SIMULATED:.0%} of the simulated median speed-ups, and "
        + ", ".join(f"{name} {TARGETS[name]:.2f}x" for name in NAMES),
        reached=", ".join(
            f"{n} {median_speedup(measured, n):.2f}x ({parts[n]:.0%})" for n in NAMES
        ),
        met=meets_target(measured) and min(parts.values()) >= OF_SIMULATED,
        parameters={"real": asdict(small), "simulated": asdict(full), "seeds": seeds},
        details={
            "real": {"title": real_title, **asdict(measured[0]), "host_cpu_percent": host},
            "real_jobs": [{"static": e.static.jobs, "shared": e.shared.jobs} for e in measured],
            "simulated": {"title": f"Simulator: {full.nodes} nodes, seed 0", **asdict(modelled[0])},
        },
        notes=notes,
    )


def _measure_real(scale: Scale, seeds: int) -> tuple[list[Comparison], dict[str, list[float]]]:
    """Compare static partitions with a shared cluster, using real processes.

    Returns one comparison per seed, and the host's CPU utilization in the "static" and "shared"
    runs.
    """
    first, *others = experiments(scale, seeds)
    print("static partitions, seed 0", flush=True)
    static, static_host = real.measure([first], scale, shared=False)
    if others:
        print("static partitions of the Facebook mix, other seeds", flush=True)
        runs, percents = real.measure([each[:1] for each in others], scale, shared=False)
        static, static_host = static + runs, static_host + percents
    shared, shared_host = [], []
    for seed, workloads in enumerate([first, *others]):
        print(f"shared cluster, seed {seed}", flush=True)
        runs, percents = real.measure([workloads], scale, shared=True)
        shared += runs
        shared_host += percents
    return by_seed(static, shared), {"static": static_host, "shared": shared_host}


@step
def _simulate(
    full: Scale, small: Scale, measured: Comparison, seeds: int
) -> tuple[list[Comparison], list[Row]]:
    """Simulate every seed at full size, and build the rows that explain the real runs of seed 0."""
    workloads = generate(small, 0)
    # Forking is unsafe after gRPC has started threads.
    with ProcessPoolExecutor(seeds + 1, get_context("spawn"), gc_tuning.settle) as pool:
        results = simulated.compare_all(pool, experiments(full, seeds), full.nodes)
        shared = pool.submit(overhead.repeat, measured.shared, workloads, small.nodes, True)
        static = pool.submit(overhead.repeat, measured.static, workloads, small.nodes, False)
        ideal, slowed = map(Comparison, static.result(), shared.result(), strict=False)
        parts = {"seed 0, simulated": ideal, "with overhead": slowed, "seed 0, real": measured}
        return results(), overhead.rows(parts, workloads, small.nodes)


def published_speedup(name: str) -> float:
    static_s, shared_s = PUBLISHED_S[name]
    return static_s / shared_s


def median_speedup(found: Sequence[Comparison], name: str) -> float:
    return statistics.median(each.speedup(name) for each in found)


def meets_target(found: Sequence[Comparison]) -> bool:
    """Return whether each median speed-up, rounded as it is shown, reaches its target."""
    return all(round(median_speedup(found, name), 2) >= TARGETS[name] for name in NAMES)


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


def _sums(static_s: float, shared_s: float) -> str:
    return f"static {static_s:,.0f} s, shared {shared_s:,.0f} s"


def _host_row(mode: str, percents: list[float]) -> Row:
    note = f"mean; 95th percentile {percentile(percents, 95):.0f}%"
    return Row(f"real: host CPU, {mode}", Spread.of([statistics.mean(percents)]), "%", note=note)
