"""Sort and word count throughput, with all variants taking turns on the same input."""

from __future__ import annotations

import itertools
import os
import shutil
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from bench.mapreduce import variants
from bench.mapreduce.meter import metered
from bench.mapreduce.variants import CpuBreakdown, Environment, Variant
from bench.report import Row, step
from bench.stats import Spread

_MB = 2**20


@dataclass
class Runs:
    """The wall time, CPU time and CPU breakdown of each run of one variant."""

    wall_s: list[float] = field(default_factory=list)
    cpu_s: list[float] = field(default_factory=list)
    shares: list[CpuBreakdown] = field(default_factory=list)

    def wall(self) -> Spread:
        return Spread.of(self.wall_s)

    def cpu(self) -> Spread:
        return Spread.of(self.cpu_s)


# Runs by workload and variant name.
Results = dict[str, dict[str, Runs]]


# Variants by workload. The first is the baseline and produces the expected output.
Workloads = dict[str, list[Variant]]


def workloads(environment: Environment, master: str, slow_once: bool) -> Workloads:
    sort = variants.sort_job()
    plain, combined = variants.count_job(False), variants.count_job(True)
    return {
        "sort": [
            variants.gnu_sort(environment),
            variants.mesos_py_job(environment, sort, None),
            variants.mesos_py_job(environment, sort, master),
        ],
        "word count": [
            variants.count_pipeline(environment),
            variants.mesos_py_job(environment, plain, None),
            variants.mesos_py_job(environment, plain, master),
            variants.mesos_py_job(environment, combined, None),
            variants.mesos_py_job(environment, combined, master),
            variants.dask(environment),
            variants.mrjob(environment, slow_once),
        ],
    }


def quick_workloads(environment: Environment, master: str) -> Workloads:
    """Return a reduced set of variants for a smoke test."""
    combined = variants.count_job(True)
    return {
        "word count": [
            variants.count_pipeline(environment),
            variants.mesos_py_job(environment, combined, None),
            variants.mesos_py_job(environment, combined, master),
            variants.dask(environment),
        ],
    }


def without_third_party(candidates: Workloads) -> Workloads:
    """Keep only the baselines and the mesos-py variants."""
    return {
        workload: [each[0], *(one for one in each[1:] if one.name.startswith("ours, "))]
        for workload, each in candidates.items()
    }


@step
def measure(environment: Environment, candidates: Workloads, runs: int) -> Results:
    results: Results = {
        name: {one.name: Runs() for one in each} for name, each in candidates.items()
    }
    environment.scratch.mkdir()
    for number in range(runs):
        for workload, each in candidates.items():
            expected = environment.running.directory / f"{workload}.wanted"
            for variant in each:
                if number == 0 or not variant.once:
                    _run_once(environment, variant, expected, results[workload][variant.name])
            expected.unlink()
    return results


def _run_once(environment: Environment, variant: Variant, expected: Any, runs: Runs) -> None:
    out = environment.running.directory / "out"
    out.mkdir()
    os.sync()  # do not charge this run for the previous run's writes
    with metered() as elapsed:
        shares = variant.run(out)
    runs.wall_s.append(elapsed.wall_s)
    runs.cpu_s.append(elapsed.cpu_s)
    runs.shares.append(shares)
    if expected.exists():
        variants.check(variant, out, expected, environment)
    else:
        (out / variants.PART).rename(expected)
    shutil.rmtree(out)


def rows(results: Results, candidates: Workloads, size: int) -> list[Row]:
    output = []
    for workload, each in candidates.items():
        floor = results[workload][each[0].name].wall().median
        for variant in each:
            runs = results[workload][variant.name]
            note = f"{size / _MB / runs.wall().median:.1f} MB/s"
            if not variant.floor:
                note += f", {runs.wall().median / floor:.2f} times the baseline"
            note += f"; CPU {runs.cpu().median:.1f} s{_format_breakdown(runs)}"
            what = f"{workload}: {variant.name}"
            output.append(Row(what, runs.wall(), "s", floor=variant.floor, note=note, digits=2))
    return output


def _format_breakdown(runs: Runs) -> str:
    """Format the CPU breakdown of the run with the median wall time."""
    middle = sorted(range(len(runs.wall_s)), key=runs.wall_s.__getitem__)[len(runs.wall_s) // 2]
    shares = runs.shares[middle]
    each = ", ".join(f"{name} {used:.1f}" for name, used in shares.items())
    return f" ({each})" if each else ""


def overheads(results: Results, pairs: Sequence[tuple[str, str, str]]) -> dict[str, Spread]:
    """Return the cluster overhead in percent for each (workload, local, cluster) triple.

    Runs are paired by round, because those ran under similar machine load.
    """
    result = {}
    for workload, without, on_cluster in pairs:
        bare, whole = results[workload][without].wall_s, results[workload][on_cluster].wall_s
        result[f"{workload}: {on_cluster}"] = Spread.of(
            [100 * (a / b - 1) for a, b in zip(whole, bare, strict=True)]
        )
    return result


def pairs(candidates: Workloads) -> list[tuple[str, str, str]]:
    """Return (workload, local name, cluster name) for each job that runs in both modes."""
    return [
        (workload, bare.name, whole.name)
        for workload, each in candidates.items()
        for bare, whole in itertools.pairwise(each)
        if bare.name.replace("no cluster", "cluster") == whole.name
    ]
