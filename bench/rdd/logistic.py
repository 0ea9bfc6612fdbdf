"""Iterative logistic regression, with the input cached in memory or reread each time."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from bench.processes import BenchFailed
from bench.rdd import points
from bench.rdd.variants import (
    DASK,
    EXECUTORS,
    MESOS_PY,
    PLAIN,
    Environment,
    Runs,
    Variant,
    python,
    rdd,
    run,
)
from bench.report import Row, step

# Iteration counts at which times are reported.
MARKS: Final = (1, 5, 10, 20, 30)
# Published speed-up of Spark over Hadoop after 30 iterations.
PUBLISHED: Final = 10.0
TOLERANCE: Final = 1e-9
CACHED: Final = f"{MESOS_PY}, cached"
CACHED_CLUSTER: Final = f"{MESOS_PY}, cached, cluster"
KILLED: Final = f"{MESOS_PY}, cached, cluster, one of {EXECUTORS} executors killed after"
_KILL_AFTER: Final = 10
MAPREDUCE: Final = "MapReduce, a job each, no cluster"
MAPREDUCE_CLUSTER: Final = "MapReduce, a job each, cluster"

# Runs by variant name.
Results = dict[str, Runs]


@dataclass(frozen=True)
class Load:
    size_mb: int
    iterations: int
    files: int

    @property
    def marks(self) -> list[int]:
        return [*(mark for mark in MARKS if mark < self.iterations), self.iterations]


@dataclass(frozen=True)
class Clusters:
    """The addresses of the RDD cluster's master and the MapReduce tracker."""

    master: str
    tracker: str


def make_variants(
    environment: Environment, text: points.Dataset, load: Load, clusters: Clusters | None
) -> list[Variant]:
    """Return the variants to compare, baseline first."""
    what = ["--text", text.directory, "--iterations", load.iterations]
    wide = [*what, "--width", environment.width]
    output = [Variant(PLAIN, python("logistic_plain", *wide), floor=True)]
    for engine in environment.engines:
        for cached in (True,) if environment.quick else (True, False):
            name = f"{engine}, {'cached' if cached else 'not cached'}"
            args = [*what, *(["--cache"] if cached else [])]
            argv = rdd(environment, engine, "logistic_rdd", args)
            output.append(Variant(name, argv, once=not cached))
    if not environment.quick:
        output.append(Variant(f"{DASK}, persisted", python("logistic_dask", *wide)))
        output.append(Variant(MAPREDUCE, python("logistic_mapreduce", *wide), once=True))
    if clusters is not None:
        args = [*what, "--cache"]
        for name, more in (
            (CACHED_CLUSTER, []),
            (f"{KILLED} {_KILL_AFTER}", ["--kill-after", _KILL_AFTER]),
        ):
            argv = rdd(environment, MESOS_PY, "logistic_rdd", [*args, *more], clusters.master)
            output.append(Variant(name, argv))
        argv = python("logistic_mapreduce", *wide, "--tracker", clusters.tracker)
        output.append(Variant(MAPREDUCE_CLUSTER, argv, once=True))
    return output


@step
def measure(environment: Environment, candidates: Sequence[Variant], runs: int) -> Results:
    """Run all variants; raise BenchFailed if their weights differ from the baseline's."""
    results: Results = {variant.name: Runs() for variant in candidates}
    expected: list[float] | None = None
    for number in range(runs):
        for variant in candidates:
            if number and variant.once:
                continue
            weights = run(environment, variant, results[variant.name])["weights"]
            expected = expected or weights
            check(variant, weights, expected)
    return results


def check(variant: Variant, weights: Sequence[float], expected: Sequence[float]) -> None:
    """Raise BenchFailed if any weight is NaN or outside the tolerance."""
    apart = [abs(one - other) for one, other in zip(weights, expected, strict=True)]
    if not all(each <= TOLERANCE for each in apart):
        raise BenchFailed(f"{variant.name} computed {weights}; expected {expected}")


def rows(results: Results, candidates: Sequence[Variant], load: Load) -> list[Row]:
    output = []
    for mark in load.marks:
        ours = results[CACHED].after(mark).median if CACHED in results else None
        for variant in candidates:
            runs = results[variant.name]
            after = runs.after(mark)
            notes = []
            if ours is not None and variant.name != CACHED:
                notes.append(f"{after.median / ours:.2f} times the cached RDD")
            if mark == load.iterations:
                notes.append(f"whole process {runs.whole().text()} s, CPU {runs.cpu().text()} s")
            what = f"logistic regression, {_iterations_label(mark)}: {variant.name}"
            output.append(
                Row(what, after, "s", floor=variant.floor, note="; ".join(notes), digits=2)
            )
    return output


def _iterations_label(mark: int) -> str:
    return f"{mark} iteration{'' if mark == 1 else 's'}"


def speedup(results: Results, load: Load) -> float | None:
    """Return the speed-up of the cached RDD over MapReduce, or None if not measured.

    Cluster runs are compared if available, and local runs otherwise.
    """
    for theirs, ours in ((MAPREDUCE_CLUSTER, CACHED_CLUSTER), (MAPREDUCE, CACHED)):
        if theirs in results and ours in results:
            longer = results[theirs].after(load.iterations).median
            return longer / results[ours].after(load.iterations).median
    return None


def details(results: Results) -> dict[str, Any]:
    """Return the raw timings of every run, by variant."""
    return {
        name: {"laps_s": runs.laps_s, "whole_s": runs.whole_s, "cpu_s": runs.cpu_s}
        for name, runs in results.items()
    }
