"""Submission of jobs to the real frameworks, and checks of their output."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from bench.processes import LOOPBACK, BenchFailed, Processes
from bench.sharing.programs import als
from bench.sharing.workload import IDLE_S, TASK_MEM_MB, Job
from frameworks.mapreduce import api as mapreduce
from frameworks.torque.slurm.config import SANDBOX_MOUNT

MPI_PROGRAMS: Final = ("slurmctld", "slurmd", "munged", "qsub", "srun", "mpicc.openmpi")
_CLI: Final = (sys.executable, "-m", "mesos_py.cli")
_MAPPER: Final = "sh -c 'read number seconds && sleep $seconds && echo $number'"
_STATUS_INTERVAL_S: Final = 5.0
_COMMAND_TIMEOUT_S: Final = 60.0
# An MPI job hangs if it takes this much longer than its ranks sleep.
_MPI_START_S: Final = 60.0
_EXECUTOR_OVERHEAD_MB: Final = 256
# Ranks talk over loopback TCP, because each node is a PID namespace with its own host name.
_OPEN_MPI: Final = "OMPI_MCA_pml=ob1 OMPI_MCA_btl=tcp,self OMPI_MCA_btl_tcp_if_include=lo"
# The nodes share /tmp, where their PMIx directories would collide.
_PMIX: Final = f"SLURM_PMIX_TMPDIR={SANDBOX_MOUNT}"

# Returns a job's Unix completion time, or None while it runs. Raises BenchFailed if the job failed
# or its output is wrong.
Poll = Callable[[], float | None]
Submit = Callable[[Job], Poll]


@dataclass(frozen=True)
class Site:
    """The cluster and settings with which one workload runs.

    Attributes:
        name: The workload, which is also the framework name and role.
    """

    running: Processes
    master: str
    name: str
    speed: float

    @property
    def directory(self) -> Path:
        return self.running.directory / self.name

    @property
    def idle(self) -> str:
        return f"{round(1000 * IDLE_S / self.speed)}ms"

    def flags(self) -> list[str]:
        """Return the flags that the tracker and the Torque wrapper have in common."""
        flags = ["--master", self.master, "--name", self.name, "--role", self.name]
        return [*flags, "--idle", self.idle, "--log-level", "warning"]


@contextmanager
def mapreduce_jobs(site: Site) -> Iterator[Submit]:
    """Start a tracker and yield a function that submits map-only jobs to it."""
    port_file = site.directory / "port"
    argv = [*_CLI, "mapreduce", "tracker", *site.flags(), "--port-file", str(port_file)]
    process = site.running.start(site.name, [*argv, "--state", str(site.directory / "state")])
    tracker = f"{LOOPBACK}:{site.running.wait_for(port_file, process, site.name)}"

    def submit(job: Job) -> Poll:
        (maps,) = job.stages
        source, output = (site.directory / f"{job.number}.{end}" for end in ("in", "out"))
        source.mkdir()
        for number, duration_s in enumerate(maps):
            (source / f"{number:05}").write_text(f"{number} {duration_s / site.speed:.3f}\n")
        handle = mapreduce.submit(
            tracker=tracker,
            inputs=str(source),
            output=str(output),
            mapper=_MAPPER,
            reduces=0,
            conf={
                "mesos.input.combine": "false",
                "mapreduce.map.memory.mb": TASK_MEM_MB[site.name],
            },
        )
        ask_at_s = time.monotonic() + _STATUS_INTERVAL_S

        def poll() -> float | None:
            nonlocal ask_at_s
            # Frequent status requests would load the tracker.
            if time.monotonic() < ask_at_s and not (output / "_SUCCESS").exists():
                return None
            ask_at_s = time.monotonic() + _STATUS_INTERVAL_S
            view = handle.status()
            if view.state in ("failed", "killed"):
                raise BenchFailed(f"{site.name} job {job.number} {view.state}: {view.why}")
            if view.state != "succeeded":
                return None
            handle.close()
            words = [word for part in output.glob("part-*") for word in part.read_text().split()]
            _check(site, job, sorted(map(int, words)), list(range(len(maps))))
            return view.ended_s

        return poll

    yield submit


@contextmanager
def als_jobs(site: Site) -> Iterator[Submit]:
    """Yield a function that starts an RDD driver for each job."""
    conf = {
        "spark.master": site.master,
        "spark.app.name": site.name,
        "spark.mesos.role": site.name,
        "spark.executor.memory": f"{TASK_MEM_MB[site.name] - _EXECUTOR_OVERHEAD_MB}m",
        "spark.executor.memoryOverhead": f"{_EXECUTOR_OVERHEAD_MB}m",
        "spark.dynamicAllocation.executorIdleTimeout": site.idle,
        "spark.driver.host": LOOPBACK,
        "spark.ui.enabled": "false",
    }

    def submit(job: Job) -> Poll:
        source, output = (site.directory / f"{job.number}.{end}" for end in ("in", "out"))
        stages = [[duration_s / site.speed for duration_s in stage] for stage in job.stages]
        source.write_text(json.dumps({"conf": conf, "stages": stages}))
        # With -m, the job's time would include importing the benchmark's plots and simulator.
        argv = [sys.executable, "-P", als.__file__, str(source), str(output)]
        process = site.running.start(site.name, argv)

        def poll() -> float | None:
            if (code := process.poll()) is None:
                return None
            if code:
                log = site.running.log_tail(site.name)
                raise BenchFailed(f"{site.name} job {job.number} exited with {code}:\n{log}")
            result = json.loads(output.read_text())
            _check(site, job, result["factors"], als.expected(len(stages), len(stages[0])))
            return float(result["ended_s"])

        return poll

    yield submit


@contextmanager
def mpi_jobs(site: Site) -> Iterator[Submit]:
    """Start the batch system and yield a function that submits MPI jobs with qsub."""
    program, home = site.directory / "ranks", site.directory / "pbs"
    _run(["mpicc.openmpi", "-o", str(program), str(Path(als.__file__).with_name("ranks.c"))])
    flags = [*site.flags(), "--job-mem", str(TASK_MEM_MB[site.name]), "--state-dir", str(home)]
    process = site.running.start(site.name, [*_CLI, "torque", "up", *flags])

    def submit(job: Job) -> Poll:
        ranks = len(job.stages[0])
        script, output, errors, started, mark = (
            site.directory / f"{job.number}.{e}" for e in ("sh", "out", "err", "start", "end")
        )
        duration_s = job.stages[0][0] / site.speed
        # By default, srun lets the other ranks wait forever for one that has crashed.
        argv = ["srun", "--kill-on-bad-exit", "--mpi=pmix", "-n", str(ranks)]
        argv += [str(program), str(duration_s)]
        limit_s = duration_s + _MPI_START_S
        script.write_text(
            f"#!/bin/sh\ncd {shlex.quote(str(site.directory))}\n: > {started.name}\n"
            f"{_OPEN_MPI} {_PMIX} {shlex.join(argv)} > {output.name} 2> {errors.name}\n"
            f'echo "$? $(date +%s.%N)" > {mark.name}.new && mv {mark.name}.new {mark.name}\n'
        )
        qsub = ["qsub", "-o", os.devnull, "-e", os.devnull, "-l", f"nodes={ranks}:ppn=1"]
        _run([*qsub, str(script)], {"SLURM_CONF": str(home / "slurm.conf")})

        def failure(what: str) -> BenchFailed:
            log = "".join(each.read_text() for each in (output, errors) if each.exists())
            return BenchFailed(f"{site.name} job {job.number} {what}:\n{log}")

        def poll() -> float | None:
            if not mark.exists():
                if process.poll() is not None:
                    raise failure(f"lost its batch system: {site.running.log_tail(site.name)}")
                if started.exists() and time.time() > started.stat().st_mtime + limit_s:
                    raise failure(f"did not end within {limit_s:.0f} s of its start")
                return None
            code, ended_s = mark.read_text().split()
            # srun can exit with 0 when it fails to launch the ranks.
            if int(code) or not output.stat().st_size:
                raise failure(f"failed (exit {code})")
            _check(site, job, output.read_text(), f"{ranks} ranks, sum {sum(range(ranks))}\n")
            return float(ended_s)

        return poll

    try:
        site.running.wait_for(home / "status.json", process, site.name)
        yield submit
    finally:
        # The batch server outlives the wrapper, so stop it before its files are deleted.
        down = [*_CLI, "torque", "down", "--force", "--state-dir", str(home)]
        subprocess.run(down, check=False, capture_output=True, timeout=_COMMAND_TIMEOUT_S)


def _check(site: Site, job: Job, found: object, expected: object) -> None:
    if found != expected:
        raise BenchFailed(f"{site.name} job {job.number} produced {found!r}, not {expected!r}")


def _run(argv: list[str], env: dict[str, str] | None = None) -> None:
    done = subprocess.run(
        argv,
        env={**os.environ, **(env or {})},
        check=False,
        capture_output=True,
        text=True,
        timeout=_COMMAND_TIMEOUT_S,
    )
    if done.returncode:
        raise BenchFailed(f"{argv[0]} exited with {done.returncode}: {done.stderr}")
