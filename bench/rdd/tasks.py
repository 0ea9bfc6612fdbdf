"""Per-task overhead, measured with empty tasks."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

from bench.rdd.variants import DASK, MESOS_PY, PLAIN, Environment, Runs, Variant, python, rdd, run
from bench.report import Row, step
from bench.stats import Spread

Results = dict[str, Runs]


@dataclass(frozen=True)
class Load:
    """The number of tasks per job, and how many `times` one process repeats the job."""

    tasks: int
    times: int


def make_variants(environment: Environment, load: Load, master: str = "") -> list[Variant]:
    """Return the variants, baseline first, including a cluster run if `master` is set."""
    what = ["--tasks", load.tasks, "--runs", load.times]
    wide = [*what, "--width", environment.width]
    output = [Variant(f"{PLAIN}, a pool", python("tasks_plain", *wide), floor=True)]
    output += [
        Variant(engine, rdd(environment, engine, "tasks_rdd", what))
        for engine in environment.engines
    ]
    if master:
        argv = rdd(environment, MESOS_PY, "tasks_rdd", what, master)
        output.append(Variant(f"{MESOS_PY}, cluster", argv))
    if not environment.quick:
        output.append(Variant(f"{DASK}, processes", python("tasks_dask", *wide)))
    return output


@step
def measure(environment: Environment, candidates: Sequence[Variant]) -> Results:
    results: Results = {variant.name: Runs() for variant in candidates}
    for variant in candidates:
        run(environment, variant, results[variant.name])
    return results


def per_task_ms(runs: Runs, tasks: int) -> Spread:
    """Return the milliseconds per task across the repetitions."""
    laps_s = runs.laps_s[0]
    return Spread.of([1000 * (end - begin) / tasks for begin, end in pairwise([0.0, *laps_s])])


def rows(results: Results, candidates: Sequence[Variant], load: Load) -> list[Row]:
    output = []
    for variant in candidates:
        runs = results[variant.name]
        spread = per_task_ms(runs, load.tasks)
        note = f"whole process {runs.whole_s[0]:.1f} s, CPU {runs.cpu_s[0]:.1f} s"
        what = f"empty tasks: {variant.name}"
        output.append(Row(what, spread, "ms per task", variant.floor, note, digits=3))
    return output
