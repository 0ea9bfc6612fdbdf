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
from bench.mapreduce.variants import Contender, Shares, Stage
from bench.report import Row
from bench.stats import Spread

_MB = 2**20


@dataclass
class Runs:
    """The wall time, CPU time and CPU breakdown of each run of one variant."""

    wall_s: list[float] = field(default_factory=list)
    cpu_s: list[float] = field(default_factory=list)
    shares: list[Shares] = field(default_factory=list)

    def wall(self) -> Spread:
        return Spread.of(self.wall_s)

    def cpu(self) -> Spread:
        return Spread.of(self.cpu_s)


# Runs by workload and variant name.
Found = dict[str, dict[str, Runs]]


# Variants by workload. The first is the baseline and produces the expected output.
Compete = dict[str, list[Contender]]


def workloads(stage: Stage, master: str, slow_once: bool) -> Compete:
    sort = variants.sort_job()
    plain, combined = variants.count_job(False), variants.count_job(True)
    return {
        "sort": [
            variants.gnu_sort(stage),
            variants.ours(stage, sort, None),
            variants.ours(stage, sort, master),
        ],
        "word count": [
            variants.count_pipeline(stage),
            variants.ours(stage, plain, None),
            variants.ours(stage, plain, master),
            variants.ours(stage, combined, None),
            variants.ours(stage, combined, master),
            variants.dask(stage),
            variants.mrjob(stage, slow_once),
        ],
    }


def quick_workloads(stage: Stage, master: str) -> Compete:
    """Return a reduced set of variants for a smoke test."""
    combined = variants.count_job(True)
    return {
        "word count": [
            variants.count_pipeline(stage),
            variants.ours(stage, combined, None),
            variants.ours(stage, combined, master),
            variants.dask(stage),
        ],
    }


def without_peers(compete: Compete) -> Compete:
    """Keep only the baselines and the mesos-py variants."""
    return {
        workload: [each[0], *(one for one in each[1:] if one.name.startswith("ours, "))]
        for workload, each in compete.items()
    }


def measure(stage: Stage, compete: Compete, runs: int) -> Found:
    found: Found = {name: {one.name: Runs() for one in each} for name, each in compete.items()}
    stage.scratch.mkdir()
    for number in range(runs):
        for workload, each in compete.items():
            wanted = stage.running.directory / f"{workload}.wanted"
            for contender in each:
                if number == 0 or not contender.once:
                    _one(stage, contender, wanted, found[workload][contender.name])
            wanted.unlink()
    return found


def _one(stage: Stage, contender: Contender, wanted: Any, runs: Runs) -> None:
    out = stage.running.directory / "out"
    out.mkdir()
    os.sync()  # do not charge this run for the previous run's writes
    with metered() as took:
        shares = contender.run(out)
    runs.wall_s.append(took.wall_s)
    runs.cpu_s.append(took.cpu_s)
    runs.shares.append(shares)
    if wanted.exists():
        variants.check(contender, out, wanted, stage)
    else:
        (out / variants.PART).rename(wanted)
    shutil.rmtree(out)


def rows(found: Found, compete: Compete, size: int) -> list[Row]:
    made = []
    for workload, each in compete.items():
        floor = found[workload][each[0].name].wall().median
        for contender in each:
            runs = found[workload][contender.name]
            note = f"{size / _MB / runs.wall().median:.1f} MB/s"
            if not contender.floor:
                note += f", {runs.wall().median / floor:.2f} times the baseline"
            note += f"; CPU {runs.cpu().median:.1f} s{_shares(runs)}"
            what = f"{workload}: {contender.name}"
            made.append(Row(what, runs.wall(), "s", floor=contender.floor, note=note, digits=2))
    return made


def _shares(runs: Runs) -> str:
    """Format the CPU breakdown of the run with the median wall time."""
    middle = sorted(range(len(runs.wall_s)), key=runs.wall_s.__getitem__)[len(runs.wall_s) // 2]
    shares = runs.shares[middle]
    each = ", ".join(f"{name} {used:.1f}" for name, used in shares.items())
    return f" ({each})" if each else ""


def overheads(found: Found, pairs: Sequence[tuple[str, str, str]]) -> dict[str, Spread]:
    """Return the cluster overhead in percent for each (workload, local, cluster) triple.

    Runs are paired by round, because those ran under similar machine load.
    """
    result = {}
    for workload, without, beside in pairs:
        bare, whole = found[workload][without].wall_s, found[workload][beside].wall_s
        result[f"{workload}: {beside}"] = Spread.of(
            [100 * (a / b - 1) for a, b in zip(whole, bare, strict=True)]
        )
    return result


def pairs(compete: Compete) -> list[tuple[str, str, str]]:
    """Return (workload, local name, cluster name) for each job that runs in both modes."""
    return [
        (workload, bare.name, whole.name)
        for workload, each in compete.items()
        for bare, whole in itertools.pairwise(each)
        if bare.name.replace("no cluster", "cluster") == whole.name
    ]
