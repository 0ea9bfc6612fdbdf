"""Benchmark of shared-state transactions against offers, on a real master."""

from __future__ import annotations

import json
import sys
from dataclasses import asdict, dataclass
from statistics import fmean
from typing import Any, Final

from bench.processes import processes
from bench.report import Result, Row, step
from bench.stats import Spread
from bench.transactions.workload import Load

MAX_CPU_RATIO: Final = 0.7
MAX_SNAPSHOT_S: Final = 0.5
MAX_WAIT_GROWTH: Final = 0.1
QUICK: Final = Load(
    agents=100,
    task_s=1.5,
    settle_s=0.2,
    window_s=1,
    runs=1,
    short_jobs=2,
    jobs=3,
    job_tasks=5,
    slow_s=0.5,
)


def run(quick: bool, front: str = "lean") -> Result:
    load = QUICK if quick else Load()
    refill = _compare(load, "refill", load.runs, front)
    jobs = _compare(load, "jobs", min(load.runs, 3), front)
    alone, beside = (measure(load, mode, front) for mode in ("alone", "beside"))
    snapshot = Spread.of([each["snapshot_s"] for each in refill.commits])
    growth = fmean(beside["waits_s"]) / fmean(alone["waits_s"]) - 1
    rows = [
        *jobs.rows("jobs on an idle cluster"),
        *refill.rows("refilling a full cluster"),
        Row("snapshot during the refill, decoded", snapshot, "s", digits=3),
        _wait_row(f"batch wait beside a {load.slow_s:g} s scheduler", beside),
        _wait_row("batch wait alone", alone, floor=True),
    ]
    return Result(
        name="transactions",
        title=f"transactions: {load.agents} emulated agents; front {front}",
        rows=rows,
        aim=f"CPU ratio at most {MAX_CPU_RATIO}, snapshot under {MAX_SNAPSHOT_S} s, "
        f"batch wait up by under {MAX_WAIT_GROWTH:.0%}",
        reached=f"CPU ratio {jobs.ratio.median:.2f} for jobs and {refill.ratio.median:.2f} for "
        f"refilling, snapshot {snapshot.median:.2f} s, batch wait {growth:+.1%}",
        met=max(jobs.ratio.median, refill.ratio.median) <= MAX_CPU_RATIO
        and snapshot.median < MAX_SNAPSHOT_S
        and growth < MAX_WAIT_GROWTH,
        parameters={**asdict(load), "front": front},
        details={"jobs": asdict(jobs), "refill": asdict(refill), "alone": alone, "beside": beside},
    )


@dataclass
class _Comparison:
    """The measurements of one workload on both paths, in pairs."""

    offers: list[Any]
    commits: list[Any]

    @property
    def ratio(self) -> Spread:
        pairs = zip(self.offers, self.commits, strict=True)
        return Spread.of([_cpu_us(commits) / _cpu_us(offers) for offers, commits in pairs])

    def rows(self, what: str) -> list[Row]:
        return [
            _cpu_row(f"{what}: master CPU per task, transactions", self.commits),
            _cpu_row("the same with offers", self.offers, floor=True),
            Row("ratio", self.ratio, "x", digits=2),
        ]


def _compare(load: Load, workload: str, runs: int, front: str) -> _Comparison:
    found = _Comparison([], [])
    # Alternate the two paths so that drift in the machine's speed affects both.
    for _ in range(runs):
        found.offers.append(measure(load, f"{workload}-offers", front))
        found.commits.append(measure(load, f"{workload}-commits", front))
    return found


@step
def measure(load: Load, mode: str, front: str) -> Any:
    """Run the load generator in one mode against a new master."""
    with processes() as running:
        # On a busy machine, expiring offers would drop work from the closed loop.
        process, address = running.daemon("master", "--front", front, "--offer-timeout", "0")
        argv = [sys.executable, "-m", "bench.transactions.load", "--mode", mode]
        argv += ["--master", address]
        argv += ["--master-pid", str(process.pid), "--load", json.dumps(asdict(load))]
        return running.run("load", argv, 900)


def _cpu_us(window: Any) -> float:
    return float(1e6 * window["cpu_s"] / max(1, window["tasks"]))


def _cpu_row(what: str, windows: list[Any], floor: bool = False) -> Row:
    rate = fmean(each["tasks"] / each["seconds"] for each in windows)
    note = f"{rate:.0f} tasks/s"
    if "busy" in windows[0]:
        note += f", {fmean(each['busy'] for each in windows):.1%} busy"
    return Row(what, Spread.of([_cpu_us(each) for each in windows]), "µs", floor, note, digits=0)


def _wait_row(what: str, result: Any, floor: bool = False) -> Row:
    note = f"mean {fmean(result['waits_s']):.3f}, {result['conflicts']} conflicts"
    return Row(what, Spread.of(result["waits_s"]), "s", floor, note, digits=3)
