"""Benchmark of GPU packing in virtual time: the GPUs that idle while jobs wait."""

from __future__ import annotations

import csv
import heapq
import itertools
import json
import math
import os
import random
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import fmean
from typing import Final, NamedTuple

from bench.processes import ROOT, BenchFailed
from bench.report import Result, Row, step
from bench.stats import Spread
from master.simulator.replay.formats import read_trace
from master.simulator.replay.occupancy import idle_gpu_fraction
from master.simulator.replay.outcome import Kill, Outcome, Start
from master.simulator.replay.scenario import multiple
from master.simulator.replay.summary import summarize
from master.simulator.replay.trace import TraceJob
from mesos_py.resources import Resources

MAX_IDLE: Final = 0.05
AGENTS: Final = 32
AGENT: Final = "cpus:64;mem:524288;gpus:8"
HOURS: Final = 48
# The probability of each job size in GPUs, and the fraction of jobs that are long. Sizes and
# durations follow the Gavel scheduler's model of Microsoft's Philly trace.
_SIZES: Final = {1: 0.70, 2: 0.10, 4: 0.15, 8: 0.05}
_LONG_SHARE: Final = 0.2
# This arrival rate demands 120% of the GPUs' capacity, so that a queue forms.
_JOBS_PER_HOUR: Final = 9.6
_USERS: Final = 8
# Arrivals start this long before time 0, so that the cluster is already busy. The period exceeds
# the longest job.
_HISTORY_S: Final = 7 * 86_400
_COLUMNS: Final = ("submit", "job", "user", "cpus", "mem", "gpus", "duration", "time_limit")
_GPUS: Final = Resources.parse(AGENT).scalars["gpus"]
_TOTAL: Final = multiple(Resources.parse(AGENT), AGENTS)


class Sample(NamedTuple):
    idle_percent: float
    idle_during_arrivals_percent: float
    lost_percent: float
    wait_h: float
    whole_agent_wait_h: float


def run(quick: bool, source: Path | None = None, runs: int | None = None) -> Result:
    """Measure this checkout, or the checkout `source`, with seeds 0 to `runs` - 1."""
    hours, seeds = 1 if quick else HOURS, range(runs or 1)
    rows, idle, details = [], [], {}
    for label, has_limits in (("no time limits", False), ("time limits", True)):
        samples, floors = [], []
        for seed in seeds:
            with tempfile.TemporaryDirectory() as directory:
                path = write_trace(Path(directory, "gpus.csv"), hours, seed, has_limits=has_limits)
                jobs = read_trace(path).jobs
                samples.append(_sample(jobs, _play(path, jobs, source or ROOT)))
            floors.append(_sample(jobs, Outcome(best_fit_queue(jobs))))
        ours, floor = _spreads(samples), _spreads(floors)
        rows += [
            Row(f"{label}: GPUs idle while work waits", ours[0], "%"),
            Row("  bare best-fit queue", floor[0], "%", floor=True),
            Row("  the same until the last arrival", ours[1], "%"),
            Row("  bare best-fit queue", floor[1], "%", floor=True),
            Row("  mean wait", ours[3], "h"),
            Row("  bare best-fit queue", floor[3], "h", floor=True),
            Row("  mean wait of 8-GPU jobs", ours[4], "h"),
            Row("  bare best-fit queue", floor[4], "h", floor=True),
            Row("  lost work", ours[2], "%", digits=2),
        ]
        idle.append(ours[0].median)
        details[label] = [sample._asdict() for sample in samples]
    return Result(
        name="gpu_packing",
        title=f"gpu_packing: {hours} h of jobs of {_USERS} users on {AGENTS} agents with 8 GPUs",
        rows=rows,
        aim=f"under {MAX_IDLE:.0%} of the GPUs idle while work waits",
        reached=f"{idle[0]:.1f}% without time limits, {idle[1]:.1f}% with them",
        met=max(idle) < 100 * MAX_IDLE,
        parameters={"hours": hours, "seeds": len(seeds), "source": str(source or "")},
        details=details,
    )


def write_trace(path: Path, hours: int, seed: int, *, has_limits: bool) -> Path:
    """Write a random job trace. Each time limit is one to three times the job's duration."""
    with path.open("w", newline="") as file:
        rows = _rows(hours, random.Random(seed), has_limits=has_limits)
        csv.writer(file).writerows([_COLUMNS, *rows])
    return path


def _rows(hours: int, rng: random.Random, *, has_limits: bool) -> Iterator[tuple[object, ...]]:
    """Yield the jobs still running at time 0, with their remaining durations, then new jobs."""
    at_s, users = -float(_HISTORY_S), range(1, _USERS + 1)
    for number in itertools.count():
        at_s += rng.expovariate(_JOBS_PER_HOUR / 3600)
        if at_s > hours * 3600:
            return
        [gpus] = rng.choices(list(_SIZES), list(_SIZES.values()))
        [user] = rng.choices(users, [1 / rank for rank in users])
        exponents = (3, 4) if rng.random() < _LONG_SHARE else (1.5, 3)
        run_s = round(60 * 10 ** rng.uniform(*exponents) + min(0, at_s))
        limit_s = round(run_s * rng.uniform(1, 3))
        size = 6 * gpus, 49_152 * gpus, gpus
        if run_s > 0:
            job = max(0, round(at_s)), f"j{number}", f"u{user}"
            yield *job, *size, run_s, limit_s if has_limits else ""


@step
def _play(path: Path, jobs: Sequence[TraceJob], source: Path) -> Outcome:
    script = Path(__file__).with_name("play.py")
    argv = [sys.executable, "-P", str(script), str(path), str(AGENTS), AGENT]
    if not (source / "master/simulator/replay/job_player.py").exists():
        raise BenchFailed(f"--source: {source} is not a checkout that can replay jobs")
    env = os.environ | {"PYTHONPATH": str(source)}
    done = subprocess.run(argv, capture_output=True, text=True, check=False, env=env)
    if done.returncode:
        raise BenchFailed(done.stderr.strip())
    found, named = json.loads(done.stdout), {job.name: job for job in jobs}
    if len(found["starts"]) < len(jobs):
        raise BenchFailed(f"only {len(found['starts'])} of {len(jobs)} jobs finished")
    return Outcome(
        [Start(named[name], 1, wait_s) for name, wait_s in found["starts"]],
        [Kill(named[name], 1, lost_s, at_s) for name, lost_s, at_s in found["kills"]],
    )


def _gpus(job: TraceJob) -> int:
    return job.each.scalars["gpus"]


def best_fit_queue(jobs: Sequence[TraceJob]) -> list[Start]:
    """Simulate a best-fit baseline that ignores fair shares and never reserves resources.

    Each job that fits starts on the fullest agent, oldest job first.
    """
    free, arrivals = [_GPUS] * AGENTS, list(reversed(jobs))
    waiting: list[TraceJob] = []
    running: list[tuple[float, int, int]] = []
    starts = []
    while arrivals or waiting:
        if arrivals and arrivals[-1].submit_s <= (running[0][0] if running else math.inf):
            waiting.append(arrivals.pop())
            now_s = waiting[-1].submit_s
        else:
            now_s, agent, gpus = heapq.heappop(running)
            free[agent] += gpus
        for job in waiting.copy():
            if fitting := [left for left in free if left >= _gpus(job)]:
                agent = free.index(min(fitting))
                free[agent] -= _gpus(job)
                heapq.heappush(running, (now_s + job.duration_s, agent, _gpus(job)))
                starts.append(Start(job, 1, now_s - job.submit_s))
                waiting.remove(job)
    return starts


def _sample(jobs: Sequence[TraceJob], outcome: Outcome) -> Sample:
    found = summarize(jobs, outcome, _TOTAL)
    waits_s = [start.wait_s for start in outcome.starts if _gpus(start.job) == _GPUS]
    return Sample(
        100 * (found["idle_gpu_fraction"] or 0.0),
        100 * (idle_gpu_fraction(outcome, _TOTAL, jobs[-1].submit_s) or 0.0),
        100 * found["lost_fraction"]["gpus"],
        found["wait_mean_s"] / 3600,
        fmean(waits_s) / 3600,
    )


def _spreads(samples: Sequence[Sample]) -> list[Spread]:
    return [Spread.of(values) for values in zip(*samples, strict=True)]
