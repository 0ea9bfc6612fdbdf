"""Repeat the experiments of the Firmament paper with the real flow scheduler core.

Gog et al., "Firmament: Fast, Centralized Cluster Scheduling at Scale", OSDI 2016.
"""

from __future__ import annotations

import gc
import resource
import time
from collections import Counter
from contextlib import closing
from dataclasses import asdict
from pathlib import Path
from typing import Any

from bench.flow.figures import criteria, latency, placement, rounds
from bench.flow.figures.scale import FULL, QUICK
from bench.processes import BenchFailed
from bench.report import Result
from frameworks.flow.solvers.race import Solver
from master.simulator.figures.comparison import TOLERANCE
from mesos_py.base import gc_tuning


def run(quick: bool) -> Result:
    """Measure all figures and compare them with the published values."""
    scale = QUICK if quick else FULL
    parts = {
        "large_cell": rounds.large_cell,
        "sizes": rounds.small_cells,
        "large_jobs": rounds.large_jobs,
        "short_tasks": latency.short_tasks,
        "locality": placement.locality,
        "network": placement.network,
    }
    details: dict[str, Any] = {"wall_s": {}}
    with closing(Solver()) as solver:
        solver.compile(block=True)
        if solver.kernel != "ready":
            raise BenchFailed("the incremental solver is unavailable")
        gc_tuning.settle()
        for name, measure in parts.items():
            start_s = time.monotonic()
            details[name] = measure(scale, solver)
            # Jobs and tasks form cycles, which would keep the previous cell in memory.
            gc.collect()
            details["wall_s"][name] = time.monotonic() - start_s
        details["solver_wins"] = dict(solver.wins)
    details["peak_mb"] = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    checks = criteria.check(details)
    details["criteria"] = [each.summary() for each in checks]
    verdicts = Counter(each.verdict for each in checks)
    return Result(
        name="flow_figures",
        title=f"flow_figures: synthetic workload on up to {scale.machines:,} simulated machines",
        rows=[*(each.row() for each in checks), criteria.baseline(details)],
        aim=f"every published bound holds, and no comparable value is over {TOLERANCE:.0%} worse",
        reached=", ".join(f"{verdicts[each]} {each}" for each in criteria.VERDICTS),
        met=not verdicts["worse"],
        parameters=asdict(scale),
        details=details,
        notes=[
            "The workload is synthetic. The paper replays a Google trace on other hardware.",
            "Figure 10: no solve ends early, so a cost equal to OR-Tools' means no misplaced task.",
        ],
    )


def draw(result: Result, directory: Path) -> None:
    """Save the figures as three PNG files."""
    import matplotlib as mpl

    mpl.use("Agg")
    from bench.flow.figures import plots

    plots.draw(result.details, directory)
