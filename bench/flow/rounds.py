"""Measure rounds at one load, beside OR-Tools from scratch. Each load runs in its own process."""

from __future__ import annotations

import contextlib
import json
import re
from pathlib import Path
from typing import Any, Final

import click

from bench.flow.driver import Driver
from bench.flow.workload import MANY_SIZES, ONE_SIZE, Workload
from bench.processes import BenchFailed
from frameworks.flow.core.policies.quincy import Quincy
from frameworks.flow.solvers.dimacs import write_dimacs
from frameworks.flow.solvers.race import Solver
from mesos_py.base import gc_tuning

# The number of rounds to run before measuring. The flow networks are unusually large just after the
# cluster has been filled.
WARM_UP_ROUNDS: Final = 20


@click.command()
@click.option("--machines", type=int, required=True)
@click.option("--load", type=float, required=True, help="Fraction of the CPUs that tasks request.")
@click.option("--many-sizes", is_flag=True, help="Use 100 task sizes instead of one.")
@click.option("--churn", type=int, required=True, help="Arrivals and departures per round.")
@click.option("--rounds", type=int, required=True)
@click.option("--checks", type=int, required=True, help="Rounds that OR-Tools also solves.")
@click.option("--dump", type=click.Path(path_type=Path))
@click.option("--out", type=click.Path(path_type=Path), required=True)
def main(
    *,
    machines: int,
    load: float,
    many_sizes: bool,
    churn: int,
    rounds: int,
    checks: int,
    dump: Path | None,
    out: Path,
) -> None:
    """Fill a cell under the Quincy policy, then time rounds that are one second apart."""
    with contextlib.closing(Solver()) as solver:
        solver.compile(block=True)
        if solver.kernel != "ready":
            raise BenchFailed("the incremental solver could not be loaded")
        gc_tuning.settle()
        driver = Driver(
            Quincy(), Workload(machines, sizes=MANY_SIZES if many_sizes else ONE_SIZE), solver
        )
        driver.fill(load)
        for _ in range(WARM_UP_ROUNDS):
            driver.churn(churn)
        solver.wins.clear()
        timings, compared, used_cpu_s = [], [], 0.0
        for left in reversed(range(rounds)):
            check = left % -(-rounds // checks) == 0
            used_cpu_s += driver.used_cpus()
            timings.append(timing := driver.churn(churn, keep=check)._replace(launched=[]))
            if driver.solved:
                seconds, excess = driver.check()
                if excess:
                    raise BenchFailed(f"our cost differs from that of OR-Tools by {excess}")
                compared.append(
                    {"scratch_s": seconds, "solve_s": timing.solve_s, "round_s": timing.total_s}
                )
        found: dict[str, Any] = {
            "round_s": [each.total_s for each in timings],
            "solve_s": [each.solve_s for each in timings],
            "compared": compared,
            "preempted": sum(each.preempted for each in timings),
            "migrated": sum(each.migrated for each in timings),
            "lost_work": sum(each.lost_cpu_s for each in timings) / used_cpu_s,
            "tasks": len(driver.cell.queue.planner.tasks),
            "arcs": sum(network.size for network, _ in driver.solved),
            "wins": solver.wins,
            "memory_mb": _peak_mb(),
        }
    if dump is not None and driver.solved:
        with dump.open("w") as file:
            write_dimacs(*driver.solved[-1], file)
    out.write_text(json.dumps(found))


def _peak_mb() -> float:
    # psutil does not report the peak.
    status = Path("/proc/self/status").read_text()
    return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) / 1024


if __name__ == "__main__":
    main()
