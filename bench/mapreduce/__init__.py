"""Benchmark of MapReduce throughput, cluster overhead and data locality.

Throughput is compared with a shell pipeline, mrjob and Dask.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Any, Final

from bench.mapreduce import corpus, locality, throughput
from bench.mapreduce.meter import subreaper
from bench.mapreduce.variants import Environment
from bench.processes import Processes, processes
from bench.report import Result
from bench.stats import Spread

SIZE_MB: Final = 1024
QUICK_MB: Final = 1
RUNS: Final = 3
# Values of --only. "overhead" is "throughput" without the third-party engines.
PARTS: Final = ("throughput", "overhead", "locality")
TARGET_PERCENT: Final = 4.0
# From this input size on, mrjob runs only once because it takes minutes.
_ONCE_MB: Final = 256
_FILES: Final = 2
# Timeouts, generous enough for a busy machine.
_TIMEOUT_S: Final = 120.0
_TIMEOUT_S_PER_MB: Final = 8.0
# Extra agent CPUs for the worker process itself.
_WORKER_CPUS: Final = 0.5
_AGENT_MEM_MB: Final = 4096


@dataclass(frozen=True)
class Options:
    """Command-line options; `only` is one of PARTS, or None to run everything."""

    size_mb: int = SIZE_MB
    runs: int = RUNS
    only: str | None = None


def run(quick: bool, overrides: Options | None = None) -> Result:
    options = overrides or Options()
    if quick:
        options = Options(QUICK_MB, 1, options.only)
    result = Result(
        name="mapreduce" if options.only is None else f"mapreduce-{options.only}",
        title="mapreduce: ",
        rows=[],
        aim=_target(options.only),
        reached="",
        met=True,
        parameters={**asdict(options), "width": _parallelism()},
    )
    summaries = [
        measured(quick, options, result)
        for measured, names in ((_throughput, PARTS[:2]), (_locality, PARTS[2:]))
        if options.only is None or options.only in names
    ]
    result.title += "; ".join(title for title, _ in summaries)
    result.reached = "; ".join(part for _, parts in summaries for part in parts)
    return result


def _throughput(quick: bool, options: Options, result: Result) -> tuple[str, list[str]]:
    """Add the throughput results to `result` and return a title and summary lines."""
    with subreaper(), processes() as running:
        text = corpus.write(running.directory / "text", options.size_mb << 20, _FILES)
        timeout_s = _TIMEOUT_S + _TIMEOUT_S_PER_MB * options.size_mb
        environment = Environment(running, text, _parallelism(), timeout_s)
        master = _start_cluster(running)
        candidates = (
            throughput.quick_workloads(environment, master)
            if quick
            else throughput.workloads(environment, master, options.size_mb >= _ONCE_MB)
        )
        if options.only == "overhead":
            candidates = throughput.without_third_party(candidates)
        results = throughput.measure(environment, candidates, options.runs)
    overheads = throughput.overheads(results, throughput.pairs(candidates))
    result.rows += throughput.rows(results, candidates, text.size)
    result.met &= all(spread.median < TARGET_PERCENT for spread in overheads.values())
    result.parameters["corpus"] = _describe_corpus(text)
    result.details["throughput"] = {
        workload: {name: asdict(runs) for name, runs in each.items()}
        for workload, each in results.items()
    }
    result.details["overhead_percent"] = {
        what: asdict(spread) for what, spread in overheads.items()
    }
    return (
        f"{text.size / 2**20:.0f} MB of text, {_parallelism()} parallel tasks",
        _overhead_summary(overheads),
    )


def _locality(quick: bool, _chosen: Options, result: Result) -> tuple[str, list[str]]:
    """Add the locality results to `result` and return a title and summary lines."""
    load = locality.QUICK if quick else locality.Load()
    with subreaper(), processes() as running:
        local = locality.measure(running, load)
    result.rows += locality.rows(local, load)
    result.met &= all(
        locality.percent(local, wait_s) >= locality.PUBLISHED.get(wait_s, 0.0)
        for wait_s in load.waits_s
    )
    result.details["locality"] = locality.details(local, load)
    return f"{load.jobs} jobs on {load.hosts} hosts", _locality_summary(local, load)


def _parallelism() -> int:
    return os.cpu_count() or 1


def _start_cluster(running: Processes) -> str:
    """Start a master and an agent with one slot per core; return the master's address."""
    _, master = running.daemon("master")
    resources = f"cpus:{_parallelism() + _WORKER_CPUS};mem:{_AGENT_MEM_MB}"
    running.daemon("agent", "--master", master, "--resources", resources, "--tasks-on-exit=end")
    return master


def _target(only: str | None) -> str:
    local = ", ".join(
        f"{percent:g} % local {locality.setting(wait_s)}"
        for wait_s, percent in locality.PUBLISHED.items()
    )
    cost = f"the cluster adds under {TARGET_PERCENT:g} %"
    if only is None:
        return f"{cost}; {local}"
    return local if only == "locality" else cost


def _overhead_summary(overheads: Mapping[str, Spread]) -> list[str]:
    return [f"{what} {spread.median:+.1f} %" for what, spread in overheads.items()]


def _locality_summary(local: locality.Results, load: locality.Load) -> list[str]:
    return [
        f"{locality.percent(local, wait_s):.0f} % local {locality.setting(wait_s)}"
        for wait_s in load.waits_s
    ]


def _describe_corpus(text: corpus.Corpus) -> dict[str, Any]:
    return {
        "bytes": text.size,
        "files": len(text.files),
        "own_bytes": text.source_size,
        "sha256": text.digest,
    }
