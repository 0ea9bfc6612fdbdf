"""Figures 3 and 7 to 13: the duration of rounds, and OR-Tools on the same networks."""

from __future__ import annotations

from typing import Any, Final

from bench.flow.driver import Driver
from bench.flow.figures import latency
from bench.flow.figures.scale import Scale
from bench.flow.workload import SLOTS, Workload
from bench.processes import BenchFailed
from bench.report import step
from frameworks.flow.core.network import Solve
from frameworks.flow.core.policies.quincy import Quincy
from frameworks.flow.core.policies.spread import Spread

LOADS: Final = (50, 90, 93, 97, 100, 105)
# Tasks that end and arrive per machine and round: 1,000 on 12,500 machines.
CHURN: Final = 0.08
JOB_RUNS: Final = 3


@step
def large_cell(scale: Scale, solve: Solve) -> dict[str, Any]:
    """Raise the load of one cell step by step. The latency figures share it to save time."""
    driver = Driver(Quincy(), Workload(scale.machines), solve)
    result: dict[str, Any] = {"loads": []}
    for previous, load in zip((0, *LOADS), LOADS, strict=False):
        driver.fill((load - previous) / 100)
        cold_solves = scale.cold_solves if load == 50 else 1
        result["loads"].append({"load": load, **_churn(driver, scale.rounds, cold_solves)})
        if load == 90:
            result["streams"] = [
                {"rate": rate, "latency_s": latency.placement_latency(driver, rate, scale.stream_s)}
                for rate in scale.rates
            ]
        elif load == 97:
            result["overload"] = latency.overload(driver, scale.rates[0], scale.stream_s / 2)
    return result


@step
def small_cells(scale: Scale, solve: Solve) -> list[dict[str, Any]]:
    """Measure smaller cells at 50% load."""
    cells = []
    for machines in scale.sizes:
        driver = Driver(Quincy(), Workload(machines), solve)
        driver.fill(0.5)
        cells.append(_churn(driver, scale.rounds, scale.cold_solves))
    return cells


@step
def large_jobs(scale: Scale, solve: Solve) -> list[dict[str, Any]]:
    """Time the round that spreads one job over an empty cell."""
    driver = Driver(Spread(), Workload(scale.machines), solve)
    driver.round()
    jobs = []
    for size in scale.job_sizes:
        total_s, solve_s = [], []
        for _ in range(JOB_RUNS):
            timing = driver.round([driver.workload.job(size, service=True)])
            if len(timing.launched) != min(size, SLOTS * scale.machines):
                raise BenchFailed(f"one round launched {len(timing.launched)} of {size} tasks")
            total_s.append(timing.total_s)
            solve_s.append(timing.solve_s)
            latency.finish_random(driver, size)
            driver.round()
        jobs.append({"tasks": size, "total_s": total_s, "solve_s": solve_s})
    return jobs


def _churn(driver: Driver, rounds: int, cold_solves: int) -> dict[str, Any]:
    """Time rounds, and solve the networks of the last ones again from scratch."""
    machines = driver.workload.machines
    total_s, solve_s, cold = [], [], []
    for left in reversed(range(rounds)):
        timing = driver.churn(round(CHURN * machines), keep=left < cold_solves)
        total_s.append(timing.total_s)
        solve_s.append(timing.solve_s)
        if driver.solved:
            cold_s, excess = driver.check()
            if excess:
                raise BenchFailed(f"our cost differs from that of OR-Tools by {excess}")
            cold.append({"cold_s": cold_s, "solve_s": timing.solve_s, "excess_cost": excess})
    return {"machines": machines, "total_s": total_s, "solve_s": solve_s, "cold": cold}
