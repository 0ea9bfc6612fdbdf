"""Shuffle times for partitionBy, reduceByKey and sortByKey."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from bench.processes import BenchFailed
from bench.rdd.variants import DASK, PLAIN, Environment, Runs, Variant, python, rdd, run
from bench.report import Row, step

PARTITION, REDUCE, SORT = "partitionBy", "reduceByKey", "sortByKey"
# Approximate size of a record's key and value.
RECORD_BYTES: Final = 108
_PAIRS_PER_KEY: Final = 10
# Equivalent Dask bag operations; bags cannot be sorted.
_BAG: Final = {PARTITION: "groupby", REDUCE: "foldby"}

# Runs by operation and variant name.
Results = dict[str, dict[str, Runs]]
Workloads = dict[str, list[Variant]]


@dataclass(frozen=True)
class Load:
    records: int
    parts: int

    @property
    def keys(self) -> int:
        """The number of distinct keys in the reduceByKey input."""
        return max(1, self.records // _PAIRS_PER_KEY)


def make_variants(environment: Environment, load: Load) -> Workloads:
    """Return the variants for each operation, baseline first."""
    output: Workloads = {}
    for what in (REDUCE,) if environment.quick else (PARTITION, REDUCE, SORT):
        args = ["--what", what, "--records", load.records, "--keys", load.keys]
        args += ["--parts", load.parts]
        wide = [*args, "--width", environment.width]
        each = [Variant(PLAIN, python("shuffle_plain", *wide), floor=True)]
        each += [
            Variant(engine, rdd(environment, engine, "shuffle_rdd", args))
            for engine in environment.engines
        ]
        if what in _BAG and not environment.quick:
            name = f"{DASK} bag, {_BAG[what]}"
            each.append(Variant(name, python("shuffle_dask", *wide), once=True))
        output[what] = each
    return output


@step
def measure(environment: Environment, candidates: Workloads, runs: int) -> Results:
    """Run all variants; raise BenchFailed if their output differs from the baseline's."""
    results: Results = {
        what: {one.name: Runs() for one in each} for what, each in candidates.items()
    }
    for what, each in candidates.items():
        expected: Mapping[str, Any] = {}
        for number in range(runs):
            for variant in each:
                if number and variant.once:
                    continue
                summary = run(environment, variant, results[what][variant.name])["summary"]
                expected = expected or summary
                check(what, variant, summary, expected)
    return results


def check(
    what: str, variant: Variant, summary: Mapping[str, Any], expected: Mapping[str, Any]
) -> None:
    """Raise BenchFailed if a variant's checksum differs from the expected one."""
    names = ("count", "keys", "ordered") if what == SORT else ("count", "keys")
    if any(summary[name] != expected[name] for name in names):
        raise BenchFailed(f"{what}: {variant.name} produced {summary}; expected {expected}")


def rows(results: Results, candidates: Workloads) -> list[Row]:
    output = []
    for what, each in candidates.items():
        floor = results[what][each[0].name].after(1).median
        for variant in each:
            runs = results[what][variant.name]
            elapsed = runs.after(1)
            note = f"whole process {runs.whole().text()} s, CPU {runs.cpu().text()} s"
            if not variant.floor:
                note = f"{elapsed.median / floor:.2f} times the baseline; {note}"
            name = f"shuffle, {what}: {variant.name}"
            output.append(Row(name, elapsed, "s", variant.floor, note, digits=2))
    return output
