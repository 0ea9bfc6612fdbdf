"""Benchmark of the scheduler on a trace: lost work, turnaround, and the CPU time of the replay."""

from __future__ import annotations

import csv
import heapq
import json
import random
import resource
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from bench.processes import BenchFailed
from bench.report import Result, Row, step
from bench.stats import Spread
from master.simulator.replay.formats import read_trace
from master.simulator.replay.outcome import Outcome, Start
from master.simulator.replay.scenario import multiple
from master.simulator.replay.summary import summarize
from master.simulator.replay.trace import TraceJob
from mesos_py.model.task_units import MAX_SHORT_LIMIT_S
from mesos_py.resources import Resources

MAX_LOST: Final = 0.005
MAX_SECONDS: Final = 180
MAX_BURST_S: Final = 180
# The target: lending a user's CPUs may increase that user's job turnaround time by at most this
# fraction.
MAX_SLOWDOWN: Final = 0.02
# The number of agents to use if a trace does not state the size of its cluster.
AGENTS: Final = 8
_HOUR_S: Final = 3600
_MAX_USERS_SHOWN: Final = 8
_COLUMNS: Final = ("submit", "job", "user", "kind", "cpus", "duration", "time_limit")


def run(quick: bool, trace: Path | None = None) -> Result:
    with tempfile.TemporaryDirectory() as directory:
        path = trace or write_lab_trace(Path(directory, "lab.csv"), hours=3 if quick else 48)
        read = read_trace(path)
        size = [] if read.cpus else ["--agents", str(AGENTS)]
        shape = ["--agent-resources", "cpus:8"] if _needs_only_cpus(read.jobs) else []
        cpu_s, found = timed_replay(path, "--scheduler", "jobs", *size, *shape)
        unpaused = timed_replay(path, "--no-pause", *size, *shape)[1] if found["pauses"] else None
    total = multiple(Resources.of(**found["agent_resources"]), found["agents"])
    plain = summarize(read.jobs, Outcome(first_come_first_served(read.jobs, total.scalars)), total)
    lost = found["lost_fraction"]["cpus"]
    kills = f"kills: {found['kills']}"
    rows = [Row("lost work", Spread.of([100 * lost]), "%", note=kills, digits=2)]
    baselines = _hours(plain)
    for what, hours in _hours(found).items():
        rows.append(Row(what, Spread.of([hours]), "h", digits=2))
        rows.append(Row("  bare FCFS queue", Spread.of([baselines[what]]), "h", True, digits=2))
    result = Result(
        name="replay",
        title=f"replay: {found['jobs']:,} jobs of {path.name} ({found['name']})",
        rows=[*rows, Row("CPU time", Spread.of([cpu_s]), "s")],
        aim=f"under {MAX_LOST:.1%} of the work lost, in under {MAX_SECONDS} s",
        reached=f"{lost:.2%} in {cpu_s:.0f} s",
        met=lost < MAX_LOST and cpu_s < MAX_SECONDS,
        parameters={"trace": path.name, "jobs": found["jobs"]},
        details={"replay": found},
    )
    if unpaused:
        _add_pausing(result, read.jobs, found, unpaused)
    return result


def _add_pausing(
    result: Result, jobs: Sequence[TraceJob], found: Mapping[str, Any], unpaused: Mapping[str, Any]
) -> None:
    """Add rows that compare each user's turnaround time with and without loans.

    Only users who run nothing but short jobs, or whose tasks lent their CPUs, are included.
    """
    short = set(found["users"]) - {j.owner for j in jobs if j.limit_s > MAX_SHORT_LIMIT_S}
    bursts_s, slowdowns = [0.0], [0.0]
    for name, user in found["users"].items():
        now_s, before_s = user["turnaround_mean_s"], unpaused["users"][name]["turnaround_mean_s"]
        if name in short:
            bursts_s.append(now_s)
        elif user["pauses"]:
            slowdowns.append(now_s / before_s - 1)
        else:
            continue
        result.rows += [
            Row(f"turnaround of {name}", Spread.of([now_s / 60]), "min"),
            Row("  without loans", Spread.of([before_s / 60]), "min", floor=True),
        ]
    result.aim += f"; bursts under {MAX_BURST_S} s, lenders at most {MAX_SLOWDOWN:.0%} later"
    result.reached += f"; bursts {max(bursts_s):.0f} s, lenders {max(slowdowns):.1%} later"
    result.met &= max(bursts_s) < MAX_BURST_S and max(slowdowns) <= MAX_SLOWDOWN


def _hours(found: Mapping[str, Any]) -> dict[str, float]:
    """Return a scenario's delay and turnaround statistics in hours, by label."""
    seconds = {"mean delay": found["delay_mean_s"], "longest delay": found["delay_max_s"]}
    if found["wide"]:
        seconds["mean delay of wide jobs"] = found["wide"]["delay_mean_s"]
    if len(found["users"]) <= _MAX_USERS_SHOWN:
        seconds |= {f"turnaround of {n}": u["turnaround_mean_s"] for n, u in found["users"].items()}
    return {what: value / _HOUR_S for what, value in seconds.items() if value is not None}


def _needs_only_cpus(jobs: Sequence[TraceJob]) -> bool:
    sizes = {job.each for job in jobs}
    return all(each.scalars.keys() == {"cpus"} and each.scalars["cpus"] <= 8000 for each in sizes)


def write_lab_trace(path: Path, hours: int = 48, seed: int = 0) -> Path:
    """Write a synthetic trace of the jobs that a research group submits to 64 CPUs."""
    with path.open("w", newline="") as file:
        csv.writer(file).writerows([_COLUMNS, *_lab_rows(hours * _HOUR_S, random.Random(seed))])
    return path


def _lab_rows(span_s: int, rng: random.Random) -> Iterator[tuple[object, ...]]:
    def times(every_hours: float) -> Iterator[tuple[int, int]]:
        every_s = int(every_hours * _HOUR_S)
        return enumerate(at_s + rng.randrange(900) for at_s in range(0, span_s, every_s))

    yield 0, "site", "web", "service", 2, span_s, ""
    for number, at_s in times(11):
        members, run_s = rng.choice((16, 20, 28)), rng.randrange(5 * _HOUR_S, 9 * _HOUR_S)
        yield at_s, f"solver-{number}", "mpi", "gang", members, run_s, 10 * _HOUR_S
    # The user, the hours between jobs, the tasks of a job, and the range of durations in seconds.
    for user, every_hours, tasks, shortest_s, longest_s in (
        ("long", 20, 22, 7 * _HOUR_S, 12 * _HOUR_S),
        ("mid", 9, 30, _HOUR_S, 3 * _HOUR_S),
        ("burst1", 3, 20, 10, 90),
        ("burst2", 4, 32, 10, 90),
    ):
        for number, at_s in times(every_hours):
            for _ in range(tasks):
                run_s = rng.randrange(shortest_s, longest_s)
                yield at_s, f"{user}-{number}", user, "task", 1, run_s, longest_s * 4 // 3


@step
def timed_replay(path: Path, *options: str) -> tuple[float, Any]:
    """Run `mesos-py simulate replay`, and return its CPU seconds and its last scenario."""
    argv = [sys.executable, "-m", "mesos_py.cli", "simulate", "replay", "--json", str(path)]
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run([*argv, *options], capture_output=True, text=True, check=False)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    if done.returncode:
        raise BenchFailed(done.stderr.strip())
    cpu_s = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
    return cpu_s, json.loads(done.stdout)["scenarios"][-1]


def first_come_first_served(jobs: Sequence[TraceJob], total: Mapping[str, int]) -> list[Start]:
    """Simulate a FIFO baseline on the cluster's total resources, with no roles or backfilling."""
    free, now_s, starts = Counter(total), 0.0, []
    running: list[tuple[float, int, dict[str, int]]] = []
    for number, job in enumerate(jobs):
        need, now_s = multiple(job.each, job.count).scalars, max(now_s, job.submit_s)
        while running and any(free[name] < milli for name, milli in need.items()):
            end_s, _, released = heapq.heappop(running)
            now_s = max(now_s, end_s)
            free.update(released)
        free.subtract(need)
        heapq.heappush(running, (now_s + job.duration_s, number, need))
        starts.append(Start(job, job.count, now_s - job.submit_s))
    return starts
