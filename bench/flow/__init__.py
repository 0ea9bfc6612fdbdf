"""Benchmark of the flow scheduler: round times beside OR-Tools, and latency on a real master."""

from __future__ import annotations

import sys
from dataclasses import asdict, dataclass
from pathlib import Path
from statistics import median
from typing import Any, Final, NamedTuple

import psutil

from bench.processes import processes
from bench.report import Result, Row, step
from bench.stats import Spread, percentile

MIN_SPEEDUP: Final = 20
MAX_MEDIAN_S: Final = 0.2
MAX_P99_S: Final = 1.0
MAX_MEMORY_MB: Final = 1500
MAX_LATENCY_S: Final = 1.0


class Case(NamedTuple):
    """One benchmark case. `checks` is the number of rounds that OR-Tools solves for comparison."""

    load: float
    many_sizes: bool
    checks: int

    def __str__(self) -> str:
        return f"{self.load:.0%} load, {'100 sizes' if self.many_sizes else 'one size'}"


# The case that must meet the targets for the median round time and the speed-up over OR-Tools.
HEADLINE: Final = Case(0.9, many_sizes=True, checks=20)
DUMPED: Final = Case(0.9, many_sizes=False, checks=5)
CASES: Final = (
    HEADLINE,
    Case(1.05, many_sizes=True, checks=5),
    DUMPED,
    Case(1.0, many_sizes=False, checks=2),
    Case(1.05, many_sizes=False, checks=2),
)


@dataclass(frozen=True)
class Size:
    machines: int = 12_500
    churn: int = 1000
    rounds: int = 100
    rate: int = 500
    seconds: int = 30


QUICK: Final = Size(machines=80, churn=10, rounds=3, rate=10, seconds=1)


def run(quick: bool, front: str = "lean", dump: Path | None = None) -> Result:
    size = QUICK if quick else Size()
    loads = {
        str(case): measure_rounds(size, case, dump if case == DUMPED else None) for case in CASES
    }
    latency = measure_latency(size, front)
    rows = [row for name, found in loads.items() for row in _rows(name, found)]
    rows.append(latency_row("submit to launch", size, latency))
    tail_s = percentile(latency["latency_s"], 99)
    headline = loads[str(HEADLINE)]
    speedup, median_s = _speedup(headline, "solve_s"), median(headline["round_s"])
    p99_s = max(percentile(each["round_s"], 99) for each in loads.values())
    memory_mb = max(each["memory_mb"] for each in loads.values())
    return Result(
        name="flow",
        title=f"flow: {size.machines} machines, Quincy policy, synthetic workload; front {front}",
        rows=rows,
        aim=f"solver {MIN_SPEEDUP}x OR-Tools and median round under {MAX_MEDIAN_S} s "
        f"({HEADLINE}), p99 under "
        f"{MAX_P99_S:g} s, under {MAX_MEMORY_MB} MB, p99 latency under {MAX_LATENCY_S:g} s",
        reached=f"solver {speedup:.1f}x (whole round {_speedup(headline, 'round_s'):.1f}x), "
        f"median {median_s:.3f} s, p99 {p99_s:.2f} s, "
        f"{memory_mb:.0f} MB, p99 latency {tail_s:.2f} s",
        met=speedup >= MIN_SPEEDUP
        and median_s < MAX_MEDIAN_S
        and p99_s < MAX_P99_S
        and memory_mb < MAX_MEMORY_MB
        and tail_s < MAX_LATENCY_S,
        parameters={**asdict(size), "front": front},
        details={"loads": loads, "latency": latency},
    )


@step
def measure_rounds(size: Size, case: Case, dump: Path | None) -> Any:
    """Time the scheduler core at one load."""
    argv = [sys.executable, "-m", "bench.flow.rounds", f"--load={case.load}"]
    argv += [f"--checks={case.checks}"] + ["--many-sizes"] * case.many_sizes
    argv += [f"--machines={size.machines}", f"--churn={size.churn}", f"--rounds={size.rounds}"]
    with processes() as running:
        return running.run("rounds", argv + [f"--dump={dump}"] * (dump is not None), 900)


@step
def measure_latency(size: Size, front: str, program: Path | None = None) -> Any:
    """Time jobs through `flow serve`, a real master and emulated agents.

    `program` is the `mesos-py` command of another installation.
    """
    with processes() as running:
        if program is not None:
            running.command = [str(program)]
        _, master = running.daemon("master", "--front", front)
        state = running.directory / "queue"
        where = [f"--master={master}", f"--state-dir={state}"]
        serve = running.start("serve", [*running.command, "flow", "serve", *where])
        argv = [sys.executable, "-m", "bench.flow.latency", *where, f"--machines={size.machines}"]
        found = running.run(
            "latency", [*argv, f"--rate={size.rate}", f"--seconds={size.seconds}"], 900
        )
        family = [process := psutil.Process(serve.pid), *process.children()]
        return {**found, "memory_mb": sum(each.memory_info().rss for each in family) / 2**20}


def latency_row(what: str, size: Size, found: Any) -> Row:
    """Build the row for a result of `measure_latency`."""
    tails = "; ".join(f"p{p} {1000 * percentile(found['latency_s'], p):.0f}" for p in (90, 99))
    note = f"{tails}; {size.rate} tasks/s; serve uses {found['memory_mb']:.0f} MB"
    return Row(what, _milliseconds(found["latency_s"]), "ms", note=note, digits=0)


def _speedup(found: Any, ours: str) -> float:
    return float(median(each["scratch_s"] / each[ours] for each in found["compared"]))


def _milliseconds(seconds: list[float]) -> Spread:
    return Spread.of([1000 * each for each in seconds])


def _rows(what: str, found: Any) -> list[Row]:
    p99_ms, solver_ms = 1000 * percentile(found["round_s"], 99), 1000 * median(found["solve_s"])
    note = f"p99 {p99_ms:.0f}; solver {solver_ms:.0f}; {found['memory_mb']:.0f} MB"
    scratch = _milliseconds([each["scratch_s"] for each in found["compared"]])
    ratios = f"{_speedup(found, 'solve_s'):.1f}x solver, {_speedup(found, 'round_s'):.1f}x round"
    kills = f"{found['preempted']} preempted, {found['migrated']} migrated; {found['tasks']} tasks"
    return [
        Row(f"{what}: whole round", _milliseconds(found["round_s"]), "ms", False, note, 0),
        Row("OR-Tools on the same networks", scratch, "ms", True, ratios, 0),
        Row("work lost to kills", Spread.of([100 * found["lost_work"]]), "%", False, kills, 3),
    ]
