"""Benchmark of `simulate replay --scheduler queue`, against a minimal simulation of the trace."""

from __future__ import annotations

import random
import tempfile
import time
from pathlib import Path
from typing import Final

from bench.replay import first_come_first_served, timed_replay
from bench.report import Result, Row
from bench.stats import Spread
from master.simulator.replay.formats import read_trace
from master.simulator.replay.outcome import Outcome
from master.simulator.replay.scenario import multiple
from master.simulator.replay.summary import summarize
from mesos_py.resources import Resources

# The target is to replay a trace the size of the NASA Ames iPSC/860 log in 20 s.
JOBS: Final = 18_239
MAX_SECONDS: Final = 20
RUNS: Final = 3
_QUEUE: Final = ("--scheduler", "queue")


def run(quick: bool, trace: Path | None = None) -> Result:
    seconds, split_seconds, floor_seconds = [], [], []
    with tempfile.TemporaryDirectory() as directory:
        path = trace or _generate(Path(directory, "generated.swf"), 200 if quick else JOBS)
        for _ in range(1 if quick else RUNS):
            cpu_s, scenario = timed_replay(path, *_QUEUE)
            seconds.append(cpu_s)
            if scenario["agents"] == 1 and path.name.removesuffix(".gz").endswith(".swf"):
                split_seconds.append(timed_replay(path, *_QUEUE, "--agent-resources", "cpus:8")[0])
            total = multiple(Resources.of(**scenario["agent_resources"]), scenario["agents"])
            start_s = time.process_time()
            jobs = read_trace(path).jobs
            floor = summarize(jobs, Outcome(first_come_first_served(jobs, total.scalars)), total)
            floor_seconds.append(time.process_time() - start_s)
    scaled_s = max(seconds) * JOBS / len(jobs)
    waits = [f"mean wait {each['wait_mean_s']:.1f} s" for each in (scenario, floor)]
    return Result(
        name="replay_queue",
        title=f"replay_queue: CPU time for {len(jobs):,} jobs of {path.name} ({scenario['name']})",
        rows=[
            Row("simulate replay", Spread.of(seconds), "s", note=waits[0]),
            *([Row("on agents of 8 CPUs", Spread.of(split_seconds), "s")] if split_seconds else []),
            Row("bare FCFS queue", Spread.of(floor_seconds), "s", True, waits[1], digits=2),
        ],
        aim=f"under {MAX_SECONDS} s per {JOBS:,} jobs",
        reached=f"at most {scaled_s:.1f} s",
        met=scaled_s < MAX_SECONDS,
        parameters={"trace": path.name, "jobs": len(jobs)},
        details={"replay": scenario, "floor": floor},
    )


def _generate(path: Path, count: int) -> Path:
    """Write a synthetic job trace in which two user groups put a light load on 128 CPUs."""
    rng, submit_s, lines = random.Random(0), 0, ["; MaxProcs: 128"]
    for number in range(1, count + 1):
        submit_s += rng.randrange(800)
        job = f"{number} {submit_s} -1 {rng.randrange(1200)} {2 ** rng.randrange(7)}"
        lines.append(f"{job} -1 -1 -1 -1 -1 1 1 {rng.randint(1, 2)} -1 -1 -1 -1 -1")
    path.write_text("\n".join(lines))
    return path
