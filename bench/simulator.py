"""Benchmark of the simulator: time and memory for a week of cell B, and agreement with M/G/1."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from typing import Any, Final

from bench.processes import BenchFailed
from bench.report import Result, Row, step
from bench.stats import Spread
from master.simulator.events import EventLoop
from master.simulator.experiment import ARCHITECTURES, Experiment
from master.simulator.queueing import predict

MAX_SECONDS: Final = 60
MAX_MB: Final = 500


def run(quick: bool) -> Result:
    days = 0.02 if quick else 7
    runs = {arch: _simulate(arch, days) for arch in ARCHITECTURES}
    rows = [
        Row(arch, Spread.of([seconds]), "s", note=f"{mb:.0f} MB, {result['tasks']:,} tasks")
        for arch, (seconds, mb, result) in runs.items()
    ]
    single = runs["single-path"][2]
    floor_s = _empty_events(3 * single["jobs"])
    rows.append(Row("three empty events per job", Spread.of([floor_s]), "s", floor=True))
    _, wait_s = predict(Experiment("single-path", "B"))
    rows += [
        Row("single-path: mean wait", Spread.of([1e3 * single["wait_mean_s"]]), "ms", digits=2),
        Row("M/G/1 formula", Spread.of([1e3 * wait_s]), "ms", floor=True, digits=2),
    ]
    seconds, mb = (max(each[part] for each in runs.values()) for part in (0, 1))
    return Result(
        name="simulator",
        title=f"simulator: {days:g} days of cell B in the fast model",
        rows=rows,
        aim=f"under {MAX_SECONDS} s and {MAX_MB} MB",
        reached=f"at most {seconds:.0f} s and {mb:.0f} MB",
        met=seconds < MAX_SECONDS and mb < MAX_MB,
        parameters={"days": days},
        details={arch: each[2] for arch, each in runs.items()},
    )


@step
def _simulate(arch: str, days: float) -> tuple[float, float, Any]:
    """Run the command and return its seconds, peak memory in MB and result."""
    argv = [sys.executable, "-m", "mesos_py.cli", "simulate", "run", "--json", "--cell", "B"]
    start_s = time.monotonic()
    with subprocess.Popen(
        [*argv, "--arch", arch, "--days", str(days)], stdout=subprocess.PIPE
    ) as child:
        assert child.stdout is not None
        output = child.stdout.read()
        _, status, usage = os.wait4(child.pid, 0)
        child.returncode = os.waitstatus_to_exitcode(status)
    if child.returncode:
        raise BenchFailed(f"simulate run --arch {arch} exited with {child.returncode}")
    return time.monotonic() - start_s, usage.ru_maxrss / 1024, json.loads(output)


def _empty_events(count: int) -> float:
    loop, start_s = EventLoop(), time.monotonic()

    def step(left: int) -> None:
        if left:
            loop.after(1, step, left - 1)

    step(count)
    loop.run()
    return time.monotonic() - start_s
