"""Time Slurm's commands on mesos-py and on Debian's Slurm with default scheduling settings.

Needs root. For other sizes: tools/isolated.sh python -m bench.slurm --jobs 50 --queued 200
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final, TextIO

import click

from bench.processes import ROOT, BenchFailed, Processes, processes
from bench.report import Result, Row
from bench.stats import Spread
from frameworks.jobs.client import JobClient
from tests.kit.slurm.reference import debian_slurm

JOBS: Final = 1000
QUEUED: Final = 10_000
MIN_SPEEDUP: Final = 5
MAX_WAIT_S: Final = 1.0
MAX_SQUEUE_S: Final = 0.5
_OURS: Final = "mesos-py"
_SLURM: Final = "Slurm"
_CPUS: Final = len(os.sched_getaffinity(0))
_MEM_MB: Final = 4096 * _CPUS
_SAMPLES: Final = 5
_LONG_JOB: Final = ("sbatch", "--parsable", "--wrap", "sleep 86400")
_POLL_S: Final = 0.1
_TIMEOUT_S: Final = 3 * 3600.0


def run(quick: bool) -> Result:
    jobs, queued = (4, 10) if quick else (JOBS, QUEUED)
    argv = [str(ROOT / "tools/isolated.sh"), sys.executable, "-m", "bench.slurm"]
    with processes() as running:
        found = running.run("slurm", [*argv, f"--jobs={jobs}", f"--queued={queued}"], _TIMEOUT_S)
    titles = {
        "finish": f"{jobs:,} one-line jobs, until all have ended",
        "submit": "of which the sbatch calls",
        "wait": "sbatch --wait --wrap true",
        "srun": "srun true, outside of a job",
        "squeue": f"squeue with {queued:,} jobs",
    }
    rows = [
        Row(f"{title}: {name}", Spread.of(found[name][key]), "s", floor=name == _SLURM, digits=2)
        for key, title in titles.items()
        for name in (_OURS, _SLURM)
    ]
    ours = {key: Spread.of(values).median for key, values in found[_OURS].items()}
    speedup = found[_SLURM]["finish"][0] / ours["finish"]
    return Result(
        "slurm",
        f"Slurm's commands on one node with {_CPUS} CPUs",
        rows,
        aim=f"{MIN_SPEEDUP} times sooner, wait under {MAX_WAIT_S} s, squeue under {MAX_SQUEUE_S} s",
        reached=f"{speedup:.1f} times sooner, {ours['wait']:.2f} s and {ours['squeue']:.2f} s",
        met=speedup >= MIN_SPEEDUP and ours["wait"] < MAX_WAIT_S and ours["squeue"] < MAX_SQUEUE_S,
        parameters={"jobs": jobs, "queued": queued, "cpus": _CPUS},
        notes=["Jobs take one CPU and are submitted one by one. Slurm runs without slurmdbd."],
    )


class _User:
    """Runs Slurm commands against one of the two systems, in a separate working directory."""

    def __init__(self, directory: Path, env: dict[str, str]) -> None:
        directory.mkdir()
        self.directory = directory
        self._env = env

    def call(self, *argv: str) -> str:
        ended = subprocess.run(
            argv, cwd=self.directory, env=self._env, capture_output=True, text=True, check=False
        )
        if ended.returncode:
            raise BenchFailed(f"{' '.join(argv)} exited with {ended.returncode}: {ended.stderr}")
        return ended.stdout

    def seconds(self, *argv: str) -> list[float]:
        """Time a command, after one call that warms it up."""
        samples = []
        for _ in range(1 + _SAMPLES):
            began_s = time.perf_counter()
            self.call(*argv)
            samples.append(time.perf_counter() - began_s)
        return samples[1:]


def _run_jobs(user: _User, count: int) -> dict[str, list[float]]:
    done = user.directory / "done"
    done.touch()
    began_s = time.perf_counter()
    for number in range(count):
        user.call("sbatch", "--wrap", f"echo {number} >> done")
    submit_s = time.perf_counter() - began_s
    while user.call("squeue", "-h"):
        # Poll the output file between calls of squeue, because frequent calls would take CPU time
        # from the jobs.
        for _ in range(100):
            time.sleep(_POLL_S)
            if len(done.read_text().split()) >= count:
                break
    finish_s = time.perf_counter() - began_s
    if sorted(map(int, done.read_text().split())) != list(range(count)):
        raise BenchFailed(f"not each of the {count} jobs ran exactly once")
    return {"submit": [submit_s], "finish": [finish_s]}


def _measure(
    user: _User, jobs: int, queued: int, repeat: Callable[[int, int], None]
) -> dict[str, list[float]]:
    """Time sbatch, job throughput and squeue on either Slurm or mesos-py.

    `repeat(number, count)` must queue `count` copies of the job with that number.
    """
    found = {"wait": user.seconds("sbatch", "--wait", "--wrap", "true"), **_run_jobs(user, jobs)}
    found["srun"] = user.seconds("srun", "--input=none", "true")
    repeat(int(user.call(*_LONG_JOB)), queued - 1)
    if (listed := len(user.call("squeue", "-h").splitlines())) != queued:
        raise BenchFailed(f"squeue lists {listed} of {queued} jobs")
    return found | {"squeue": user.seconds("squeue")}


def _on_mesos_py(running: Processes, jobs: int, queued: int) -> dict[str, list[float]]:
    _, master = running.daemon("master")
    size = f"cpus:{_CPUS};mem:{_MEM_MB}"
    running.daemon("agent", "--master", master, "--resources", size, "--tasks-on-exit", "end")
    commands = running.directory / "bin"
    running.finish("install", [*running.command, "slurm", "install", str(commands)], _TIMEOUT_S)
    env = {"PATH": f"{commands}:{os.defpath}", "MESOS_PY_MASTER": master}

    def repeat(number: int, count: int) -> None:
        # Submit through the API, which is much faster than sbatch. Copy the first job's `details`,
        # because squeue reads that field.
        with JobClient(master) as client:
            [first] = client.request("GET", "/submissions", {"number": str(number)})["submissions"]
            job = {"name": first["name"], "command": "sleep 86400", "cpus": 1}
            for _ in range(count):
                client.submit(job, details=first.get("details", {}))

    return _measure(_User(running.directory / "home", env), jobs, queued, repeat)


def _on_slurm(running: Processes, jobs: int, queued: int) -> dict[str, list[float]]:
    # Raise MaxJobCount from its default of 10,000, because it also counts recently ended jobs.
    settings = [f"MaxJobCount={10_000 + jobs + queued}"]
    directory = running.directory / "slurm"
    with debian_slurm(
        directory, ["n1"], cpus=_CPUS, mem_mb=_MEM_MB, accounting=False, settings=settings
    ) as env:
        user = _User(running.directory / "home", env)

        def repeat(_number: int, count: int) -> None:
            for _ in range(count):
                user.call(*_LONG_JOB)

        return _measure(user, jobs, queued, repeat)


@click.command()
@click.option("--jobs", type=click.IntRange(1), default=JOBS, help="Jobs to run")
@click.option("--queued", type=click.IntRange(1), default=QUEUED, help="Jobs for squeue to list")
@click.option("--out", type=click.File("w"), default="-", help="File for the seconds, as JSON")
def main(jobs: int, queued: int, out: TextIO) -> None:
    """Measure both systems, one after the other."""
    found = {}
    for name, measure in ((_SLURM, _on_slurm), (_OURS, _on_mesos_py)):
        with processes() as running:
            found[name] = measure(running, jobs, queued)
    json.dump(found, out, indent=2)


if __name__ == "__main__":
    main()
