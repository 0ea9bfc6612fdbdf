"""Benchmark of the RDD engine on logistic regression, empty tasks and shuffles."""

from __future__ import annotations

import os
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from bench.mapreduce.meter import subreaper
from bench.processes import LOOPBACK, Processes, processes
from bench.rdd import logistic, points, shuffles, tasks
from bench.rdd.plots import draw
from bench.rdd.variants import EXECUTORS, Environment
from bench.report import Result

SIZE_MB: Final = 400
SHUFFLE_MB: Final = 1024
RUNS: Final = 1
# Values of --only.
PARTS: Final = ("logistic", "tasks", "shuffle")
# Timeout per program, generous enough for a busy machine.
_TIMEOUT_S: Final = 1800.0
# Partition sizes, small enough to give each parallel task several partitions.
_PART_MB: Final = 25
_SHUFFLE_PART_MB: Final = 32
_TASKS: Final = 2000
# Extra agent CPUs for the MapReduce worker process itself.
_WORKER_CPUS: Final = 0.5
# Enough for one executor with the memory setting in `variants`.
_AGENT_MEM_MB: Final = 6144


@dataclass(frozen=True)
class Options:
    """Command-line options of the RDD benchmark.

    `pyspark` is an interpreter with PySpark installed. `only` is one of PARTS, or None for all.
    """

    size_mb: int = SIZE_MB
    shuffle_mb: int = SHUFFLE_MB
    runs: int = RUNS
    pyspark: Path | None = None
    only: str | None = None


def run(quick: bool, overrides: Options | None = None) -> Result:
    options = overrides or Options()
    result = Result(
        name="rdd" if options.only is None else f"rdd-{options.only}",
        title="rdd: ",
        rows=[],
        aim="none (comparison only)",
        reached="measured",
        met=True,
        parameters={"size_mb": options.size_mb, "runs": options.runs, "width": _parallelism()},
        details={part: {} for part in PARTS},
    )
    titles = []
    for part, measured in zip(PARTS, (_logistic, _tasks, _shuffle), strict=True):
        if options.only in (None, part):
            with subreaper(), processes() as running:
                environment = Environment(
                    running, _parallelism(), options.pyspark, quick, _TIMEOUT_S
                )
                environment.scratch.mkdir()
                titles.append(measured(environment, quick, options, result))
    result.title += "; ".join(titles)
    if options.pyspark is None:
        result.notes.append("PySpark was not measured; pass its interpreter with --pyspark")
    return result


def _parallelism() -> int:
    return os.cpu_count() or 1


def _logistic(environment: Environment, quick: bool, options: Options, result: Result) -> str:
    """Add the logistic regression results to `result` and return a title."""
    size_mb = 1 if quick else options.size_mb
    files = max(2 * environment.width, size_mb // _PART_MB)
    load = logistic.Load(size_mb, 3 if quick else max(logistic.MARKS), files)
    text = points.write(environment.running.directory / "points", size_mb << 20, files)
    candidates = logistic.make_variants(
        environment, text, load, None if quick else _start_clusters(environment)
    )
    results = logistic.measure(environment, candidates, 1 if quick else options.runs)
    result.rows += logistic.rows(results, candidates, load)
    result.details["logistic"] = logistic.details(results)
    result.parameters["logistic"] = {"bytes": text.size, "points": text.points, "files": files}
    gain = logistic.speedup(results, load)
    if gain is not None:
        result.aim = f"{logistic.PUBLISHED:g} times as fast as one MapReduce job per iteration"
        result.reached = f"{gain:.1f} times after {load.iterations} iterations"
        result.met = gain >= logistic.PUBLISHED
    return f"{text.points / 1e6:.1f} million points, {text.size / 2**20:.0f} MB"


def _start_clusters(environment: Environment) -> logistic.Clusters:
    return logistic.Clusters(_start_cluster(environment), _start_tracker(environment))


def _start_cluster(environment: Environment) -> str:
    """Start a master with one agent per executor and return the master's address."""
    running = environment.running
    _, master = running.daemon("master-rdd")
    resources = f"cpus:{environment.slots};mem:{_AGENT_MEM_MB}"
    for number in range(EXECUTORS):
        flags = ["--hostname", f"host{number}", "--resources", resources]
        running.daemon(f"agent-rdd{number}", "--master", master, *flags, "--tasks-on-exit=end")
    return master


def _start_tracker(environment: Environment) -> str:
    """Start a MapReduce tracker on a new one-agent cluster and return its URL.

    The agent fits `width` maps. All jobs reuse the tracker and its workers.
    """
    running: Processes = environment.running
    _, master = running.daemon("master")
    resources = f"cpus:{environment.width + _WORKER_CPUS};mem:{_AGENT_MEM_MB}"
    running.daemon("agent", "--master", master, "--resources", resources, "--tasks-on-exit=end")
    port_file = running.directory / "tracker.port"
    argv = [sys.executable, "-m", "mesos_py.cli", "mapreduce", "tracker", "--master", master]
    argv += ["--port", "0", "--port-file", str(port_file)]
    argv += ["--state", str(running.directory / "tracker")]
    process = running.start("tracker", argv)
    return f"http://{LOOPBACK}:{running.wait_for(port_file, process, 'tracker')}"


def _tasks(environment: Environment, quick: bool, _chosen: Options, result: Result) -> str:
    """Add the empty-task results to `result` and return a title."""
    load = tasks.Load(20 if quick else _TASKS, 1 if quick else 3)
    candidates = tasks.make_variants(
        environment, load, "" if quick else _start_cluster(environment)
    )
    results = tasks.measure(environment, candidates)
    result.rows += tasks.rows(results, candidates, load)
    result.details["tasks"] = {name: vars(runs) for name, runs in results.items()}
    return f"{load.tasks} empty tasks"


def _shuffle(environment: Environment, quick: bool, options: Options, result: Result) -> str:
    """Add the shuffle results to `result` and return a title."""
    size_mb = 1 if quick else options.shuffle_mb
    parts = max(2 * environment.width, size_mb // _SHUFFLE_PART_MB)
    load = shuffles.Load((size_mb << 20) // shuffles.RECORD_BYTES, parts)
    candidates = shuffles.make_variants(environment, load)
    results = shuffles.measure(environment, candidates, 1 if quick else options.runs)
    result.rows += shuffles.rows(results, candidates)
    result.details["shuffle"] = {
        what: {name: vars(runs) for name, runs in each.items()} for what, each in results.items()
    }
    described: dict[str, Any] = {"records": load.records, "parts": parts, "keys": load.keys}
    result.parameters["shuffle"] = described
    if not quick:
        result.notes.append("A Dask bag cannot sort; its groupby makes a list for each key")
    return f"{load.records / 1e6:.1f} million records shuffled"


__all__ = ["PARTS", "RUNS", "SHUFFLE_MB", "SIZE_MB", "Options", "draw", "run"]
