"""Benchmark of how fast the batch system scales up from zero nodes and back down.

It runs one job at a time on real agents and Slurm. The baseline is the start time on a node that is
already running.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from bench.processes import BenchFailed, Processes, processes
from bench.report import Result, Row
from bench.stats import Spread

AGENTS: Final = 2
RESOURCES: Final = "cpus:2;mem:1024"
IDLE_S: Final = 3.0
POLL_S: Final = 0.5
TIMEOUT_S: Final = 60.0
_WAIT_INTERVAL_S: Final = 0.02
JOB: Final = "#!/bin/sh\ndate +%s.%N > {mark}.new && mv {mark}.new {mark}\n"


class Batch:
    """A running `mesos-py torque up` instance that jobs can be submitted to."""

    def __init__(self, running: Processes, master: str) -> None:
        self.home = running.directory / "pbs"
        self._running = running
        flags = ["--master", master, "--state-dir", str(self.home), "--idle", f"{IDLE_S}s"]
        self.process = running.start(
            "torque", [*_mesos_py("up"), *flags, "--poll", f"{POLL_S}s", "--log-level", "warning"]
        )
        running.wait_for(self.home / "status.json", self.process, "torque")
        self._env = {**os.environ, "SLURM_CONF": str(self.home / "slurm.conf")}

    def time_job_start(self, number: int) -> float:
        """Submit a job and return the wall-clock seconds until it starts."""
        mark = self._running.directory / f"mark-{number}"
        script = self._running.directory / f"job-{number}.sh"
        script.write_text(JOB.format(mark=mark))
        start_s = time.time()
        argv = ["qsub", "-o", "/dev/null", "-e", "/dev/null", str(script)]
        subprocess.run(argv, env=self._env, check=True, capture_output=True, timeout=TIMEOUT_S)
        _until(mark.exists, "the job did not start")
        return float(mark.read_text()) - start_s

    def time_scale_down(self) -> float:
        """Wait until all nodes are released and return the elapsed seconds."""
        start_s = time.monotonic()
        state_file = self.home / "wrapper.json"
        _until(lambda: '"nodes": []' in state_file.read_text(), "nodes were not released")
        return time.monotonic() - start_s


def run(quick: bool) -> Result:
    rounds = 1 if quick else 10
    cold, warm, back = [], [], []
    with processes() as running, _batch(running) as batch:
        # Round 0 is a warm-up.
        for number in range(1 if quick else 0, rounds + 1):
            first = batch.time_job_start(2 * number)
            second = batch.time_job_start(2 * number + 1)
            gone = batch.time_scale_down()
            if number:
                cold.append(first)
                warm.append(second)
                back.append(gone)
    return result(cold, warm, back)


@contextmanager
def _batch(running: Processes) -> Iterator[Batch]:
    _, master = running.daemon("master")
    for number in range(AGENTS):
        flags = ("--master", master, "--resources", RESOURCES, "--hostname", f"host{number}")
        running.daemon(f"agent-{number}", *flags, "--tasks-on-exit", "end")
    batch = Batch(running, master)
    try:
        yield batch
    finally:
        # The batch server outlives the wrapper, so stop it before its files are deleted.
        argv = [*_mesos_py("down"), "--force", "--state-dir", str(batch.home)]
        subprocess.run(argv, check=False, capture_output=True, timeout=TIMEOUT_S)


def result(cold: list[float], warm: list[float], back: list[float]) -> Result:
    """Build the result from each round's cold start, warm start and scale-down times."""
    rows = [
        Row("qsub to start, no nodes", Spread.of(cold), "s", digits=2),
        Row("qsub to start, node already running", Spread.of(warm), "s", True, digits=2),
        Row("last job to release of all nodes", Spread.of(back), "s", digits=2),
        Row("  configured idle timeout", Spread.of([IDLE_S]), "s", True, digits=2),
    ]
    worst = max(cold)
    return Result(
        name="torque",
        title="torque: scaling batch nodes up and down",
        rows=rows,
        aim="jobs start within 30 s with no nodes",
        reached=f"{worst:.1f} s in the slowest of {len(cold)} rounds",
        met=worst < 30,
        parameters={"agents": AGENTS, "idle_s": IDLE_S, "poll_s": POLL_S, "rounds": len(cold)},
        details={"cold_s": cold, "warm_s": warm, "back_s": back},
    )


def _mesos_py(command: str) -> list[str]:
    return [sys.executable, "-m", "mesos_py.cli", "torque", command]


def _until(done: Callable[[], bool], what: str) -> None:
    deadline_s = time.monotonic() + TIMEOUT_S
    while not done():
        if time.monotonic() > deadline_s:
            raise BenchFailed(f"{what} within {TIMEOUT_S:.0f} s")
        time.sleep(_WAIT_INTERVAL_S)
