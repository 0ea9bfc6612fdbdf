"""Benchmark of CPU loans: how soon a short command starts on a cluster full of long tasks."""

from __future__ import annotations

import json
import shlex
import time
from typing import Final

from bench.processes import processes
from bench.report import Result, Row, count_errors
from bench.scheduling.cluster import CPUS, Cluster
from bench.stats import Spread

MAX_START_S: Final = 3.0
AGE_S: Final = 600
RUNS: Final = 9
_SHORT: Final = ("--user", "bob", "--time-limit", "1m")
# The delay between commands. It lets each loan end, so that every command needs a new loan.
_GAP_S: Final = 3.0


def run(quick: bool, age_s: int | None = None, runs: int | None = None) -> Result:
    age_s, runs = age_s or (2 if quick else AGE_S), runs or (1 if quick else RUNS)
    with processes() as running:
        cluster = Cluster(running)
        cluster.time_to_start_s(*_SHORT)
        idle = Spread.of([cluster.time_to_start_s(*_SHORT) for _ in range(runs)])
        script = f"echo >> {shlex.quote(str(running.directory / 'starts'))}; exec sleep 1000000"
        running.start("long", cluster.argv("run", "--user", "ann", "-n", str(CPUS), script))
        cluster.wait_until(lambda: len(cluster.lines("starts")) >= CPUS, "long")
        before = _task_ids(cluster)
        time.sleep(age_s)
        samples = []
        for _ in range(runs):
            samples.append(cluster.time_to_start_s(*_SHORT))
            time.sleep(_GAP_S)
        restarts = max(len(before - _task_ids(cluster)), len(cluster.lines("starts")) - CPUS)
    full = Spread.of(samples)
    return Result(
        name="pausing",
        title=f"pausing: a limited command among {CPUS} tasks that are {age_s} s old",
        rows=[
            Row("time to start on the full cluster", full, "s", digits=2),
            Row("  on the idle cluster", idle, "s", floor=True, digits=2),
            Row("long tasks that restarted", Spread.of([restarts]), "", digits=0),
        ],
        aim=f"every start within {MAX_START_S:g} s, and no restart",
        reached=f"at most {full.high:.2f} s, with {restarts} restarts",
        met=full.high <= MAX_START_S and not restarts,
        parameters={"age_s": age_s, "runs": runs},
        details={"starts_s": samples},
        errors=count_errors("restarted tasks", restarts),
    )


def _task_ids(cluster: Cluster) -> set[str]:
    return {task["id"] for task in json.loads(cluster.call("tasks", "--json"))}
