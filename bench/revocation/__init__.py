"""Benchmark of the latency gained and work lost by revoking a greedy framework's tasks."""

from __future__ import annotations

import asyncio
from dataclasses import asdict
from pathlib import Path
from typing import Final

from bench.processes import processes
from bench.report import Result, Row, step
from bench.revocation import plots
from bench.revocation.real import LAUNCH_S, MODES, Mode, run_scenario, start
from bench.revocation.scenario import (
    ARRIVAL_S,
    EXPECTED,
    REACTIVE_S,
    SLOTS,
    WORKLOADS,
    Trace,
    Workload,
)
from bench.revocation.simulated import Simulation, options
from bench.stats import Spread
from master.allocator.drf import DrfAllocator
from master.core.state.cluster import Options

SCALE: Final = 20.0
QUICK_SCALE: Final = 100.0
MAX_LATENCY_RATIO: Final = 1.1

# Traces by (scenario, mode name).
Traces = dict[tuple[str, str], Trace]


def run(quick: bool) -> Result:
    scale = QUICK_SCALE if quick else SCALE
    results = {workload: _measure(workload, scale) for workload in WORKLOADS[2 if quick else 0 :]}
    rows = [row for workload, traces in results.items() for row in _rows(workload, traces)]
    rows += [row for workload in results for row in _simulated_rows(workload)]
    misses = [miss for workload, traces in results.items() for miss in _misses(workload, traces)]
    return Result(
        name="revocation",
        title=f"revocation: published scenarios at {scale:g} times the speed, in scenario seconds",
        rows=rows,
        aim=(
            "latency within 10 % of running alone; kills and lost work within one task of "
            "the expected values; no kills after the first round"
        ),
        reached="all checks passed" if not misses else "; ".join(misses),
        met=not misses,
        parameters={"scale": scale, "slots": SLOTS, "less_per_task_s": LAUNCH_S},
        details={
            workload.name: {
                f"{scenario}, {mode}": [asdict(item) for item in trace.runs]
                for (scenario, mode), trace in traces.items()
            }
            for workload, traces in results.items()
        },
    )


def draw(result: Result, directory: Path) -> None:
    """Plot goodput and latency over time."""
    plots.draw(result, directory)


@step
def _measure(workload: Workload, scale: float) -> Traces:
    """Run all scenarios and modes concurrently, each on its own mostly idle cluster."""
    cases = [(scenario, mode) for scenario in ARRIVAL_S for mode in MODES]
    with processes() as running:
        addresses = [
            start(running, f"{number}", mode, scale) for number, (_, mode) in enumerate(cases)
        ]
        traces = asyncio.run(_run_all(cases, addresses, workload, scale))
    return {
        (scenario, mode.name): item for (scenario, mode), item in zip(cases, traces, strict=True)
    }


async def _run_all(
    cases: list[tuple[str, Mode]], addresses: list[str], workload: Workload, scale: float
) -> list[Trace]:
    runs = [
        run_scenario(address, scenario, workload, mode, scale)
        for address, (scenario, mode) in zip(addresses, cases, strict=True)
    ]
    return await asyncio.gather(*runs)


def mean(values: list[float]) -> float:
    return sum(values) / len(values)


def _rows(workload: Workload, traces: Traces) -> list[Row]:
    rows = []
    for scenario in ARRIVAL_S:
        expected = EXPECTED[scenario, workload]
        for mode in MODES:
            trace = traces[scenario, mode.name]
            values = trace.latencies()
            spread = Spread(mean(values), min(values), max(values), len(values))
            what = f"{scenario}, {workload.name}: {mode.name}"
            note = "mean"
            if not mode.revocation:
                note += ", expected {1:g} ({0:g}-{2:g})".format(*expected.without)
            elif mode.greedy:
                note += f", {len(trace.killed())} killed (expected {expected.kills})"
                note += f", {trace.lost_s():.0f} slot-seconds lost ({expected.lost_s:g})"
            rows.append(Row(what, spread, "s", floor=not mode.greedy, note=note))
    return rows


def _simulated_rows(workload: Workload) -> list[Row]:
    """Simulate each scenario without preemption, with the default grace period, and with none.

    The runs on a real cluster do not cover the default grace period.
    """
    graces_s = {"without": None, "default grace": Options().revocation_grace_s, "no grace": 0.0}
    rows = []
    for scenario in ARRIVAL_S:
        for name, grace_s in graces_s.items():
            revokes = grace_s is not None
            allocator = DrfAllocator(options(revocation=revokes))
            trace = Simulation(allocator, revokes, grace_s or 0.0).run(scenario, workload)
            values = trace.latencies()
            spread = Spread(mean(values), min(values), max(values), len(values))
            note = f"mean, {len(trace.killed())} killed, {trace.lost_s():.0f} slot-seconds lost"
            what = f"simulated {scenario}, {workload.name}: {name}"
            rows.append(Row(what, spread, "s", note=note))
    return rows


def _misses(workload: Workload, traces: Traces) -> list[str]:
    """Return a description of each missed target."""
    results = []
    for scenario in ARRIVAL_S:
        expected = EXPECTED[scenario, workload]
        trace, alone = traces[scenario, MODES[0].name], traces[scenario, MODES[2].name]
        where = f"{scenario}, {workload.name}"
        ratio = mean(trace.latencies()) / mean(alone.latencies())
        if ratio > MAX_LATENCY_RATIO:
            results.append(f"{where}: {ratio:.2f} times the latency of running alone")
        killed = trace.killed()
        if abs(len(killed) - expected.kills) > 1:
            results.append(f"{where}: {len(killed)} killed instead of {expected.kills}")
        task_s = max((item.end_s - item.start_s for item in killed), default=0.0)
        if abs(trace.lost_s() - expected.lost_s) > task_s:
            results.append(f"{where}: {trace.lost_s():.0f} slot-seconds lost")
        # The first round ends once enough tasks have arrived to fill the declared need.
        over_s = list(workload.arrivals(scenario))[workload.need - 1] + REACTIVE_S / 2
        late = [item for item in killed if item.end_s > over_s]
        if late:
            results.append(f"{where}: {len(late)} killed after the first round")
    return results
