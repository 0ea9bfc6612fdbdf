"""Job scheduler benchmarks: launches versus Nomad, updates under traffic, and 1,000 services."""

from __future__ import annotations

import contextlib
import shutil
import sys
from collections import defaultdict
from statistics import median
from typing import Final

from bench.failover import election
from bench.jobs import launches, many, nomad, traffic
from bench.jobs.common import TIMEOUT_S
from bench.jobs.launches import MESOS_PY, NOMAD, NOMAD_WITHOUT_LOGS
from bench.processes import processes
from bench.report import Result, Row, count_errors
from bench.stats import Spread

MIN_SPEEDUP: Final = {"service": 5, "batch": 20}
MAX_REPLACEMENT_S: Final = 0.2
MAX_STATUS_S: Final = 1.0
MAX_MEMORY_MB: Final = 400
_AIM: Final = (
    "a service 5 times and a batch 20 times sooner than Nomad, replacement within 200 ms of the "
    "backoff, no failed request, status under 1 s, no restart in a failover, under 400 MB"
)


def run(quick: bool) -> Result:
    result = Result("jobs", "Jobs", [], _AIM, "", met=True)
    _add_launches(result, *((2, 5, 1) if quick else (100, 500, 3)))
    if election.available() and shutil.which("haproxy"):
        _add_traffic(result, quick)
        _add_many(result, *((5, 2.0) if quick else (1000, 60.0)))
    else:
        reason = "traffic and scale need ZooKeeper and HAProxy"
        _judge(result, reason, False)
        result.errors.append(reason)
    return result


def _judge(result: Result, reached: str, met: bool) -> None:
    result.reached += f", {reached}" if result.reached else reached
    result.met &= met


def _add_launches(result: Result, instances: int, batch: int, runs: int) -> None:
    absent, slots = nomad.unavailable(), instances + launches.SPARE_SLOTS
    systems = [MESOS_PY] if absent else [MESOS_PY, NOMAD, NOMAD_WITHOUT_LOGS]
    samples: dict[tuple[str, str], list[float]] = defaultdict(list)
    for system in systems * runs:
        isolation = contextlib.nullcontext(list[str]()) if absent else nomad.isolation()
        with isolation as prefix, processes() as running:
            argv = [sys.executable, "-m", launches.__name__, system, str(instances), str(batch)]
            for name, values in running.run("trial", [*prefix, *argv], 3 * TIMEOUT_S).items():
                samples[name, system] += values
    labels = {
        "first": "the first job, of one task",
        "service": f"{instances} instances running",
        "replacement": "replacement, after the backoff",
        "batch": f"a batch of {batch}",
    }
    result.rows += [
        Row(f"{label}: {each}", Spread.of(samples[name, each]), "s", each != MESOS_PY, digits=3)
        for name, label in labels.items()
        for each in systems
    ]
    floor = Spread.of([launches.floor_s(slots, batch) for _ in range(runs)])
    result.rows.append(Row(f"{labels['batch']}: xargs", floor, "s", floor=True, digits=3))
    result.parameters |= {"slots": slots, "runs": runs}
    if absent:
        _judge(result, f"Nomad was not measured because {absent}", False)
    for name, minimum in () if absent else MIN_SPEEDUP.items():
        speedup = median(samples[name, NOMAD]) / median(samples[name, MESOS_PY])
        _judge(result, f"{name} {speedup:.1f} times sooner", speedup >= minimum)
    worst_s = max(samples["replacement", MESOS_PY])
    _judge(result, f"replacement within {worst_s * 1000:.0f} ms", worst_s < MAX_REPLACEMENT_S)


def _add_traffic(result: Result, quick: bool) -> None:
    with processes() as running:
        loads = traffic.measure(running, quick)
    for name, load in loads.items():
        failed = Spread.of([len(load.lost)])
        result.rows.append(
            Row(f"{name}: failed", failed, "requests", note=f"of {load.sent}", digits=0)
        )
        result.errors += [f"{name}: {reason}" for reason in sorted(set(load.lost))]
    lost = result.details["failed_requests"] = sum(len(load.lost) for load in loads.values())
    _judge(result, f"{lost} failed requests", not lost)


def _add_many(result: Result, jobs: int, watch_s: float) -> None:
    with processes() as running:
        found = many.measure(running, jobs, watch_s)
    for name, label, unit in (
        (
            "submit",
            f"{jobs} jobs applied and {jobs * many.INSTANCES_PER_JOB} instances running",
            "s",
        ),
        ("list", "job status", "s"),
        ("one", "job status NAME", "s"),
        ("floor", "mesos-py frameworks", "s"),
        ("failover", "endpoints served again after a failover", "s"),
        ("restarted", "restarted by the failover", "tasks"),
        ("idle", "scheduler CPU at rest", "%"),
        ("scheduler", "peak memory: scheduler", "MB"),
        ("memory", "peak memory: scheduler and leader", "MB"),
    ):
        result.rows.append(Row(label, Spread.of(found[name]), unit, name == "floor", digits=2))
    status_s, restarted, memory_mb = (max(found[each]) for each in ("list", "restarted", "memory"))
    result.details["restarted"] = restarted
    result.errors += count_errors("tasks restarted by the failover", restarted)
    _judge(result, f"status within {status_s:.2f} s", status_s < MAX_STATUS_S)
    _judge(result, f"{restarted} restarts", not restarted)
    _judge(result, f"{memory_mb:.0f} MB", memory_mb < MAX_MEMORY_MB)
