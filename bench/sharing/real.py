"""The workloads on real masters, agents and frameworks, in accelerated time."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import shutil
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import psutil

from bench.processes import LOOPBACK, READY_TIMEOUT_S, BenchFailed, Processes, processes
from bench.report import step
from bench.sharing import drivers
from bench.sharing.summary import Run
from bench.sharing.workload import (
    ALS,
    FACEBOOK,
    LARGE,
    MPI,
    NAMES,
    NODE_CPUS,
    NODE_MEM_MB,
    Job,
    Scale,
    Schedule,
    Workload,
)

_DRIVERS: Final = {
    FACEBOOK: drivers.mapreduce_jobs,
    LARGE: drivers.mapreduce_jobs,
    ALS: drivers.als_jobs,
    MPI: drivers.mpi_jobs,
}
_NODE: Final = {"cpus": NODE_CPUS, "mem": NODE_MEM_MB}
# Real seconds.
_POLL_S: Final = 0.05
_SAMPLE_S: Final = 0.5
_PROGRESS_S: Final = 20.0
_TIMEOUT_S: Final = 1200.0


@dataclass(frozen=True)
class _Master:
    address: str
    http_port: int

    def summary(self) -> Any:
        """Fetch /state-summary."""
        link = http.client.HTTPConnection(LOOPBACK, self.http_port, timeout=READY_TIMEOUT_S)
        with contextlib.closing(link):
            link.request("GET", "/state-summary")
            return json.load(link.getresponse())


def require_programs() -> None:
    """Raise BenchFailed unless this machine can run the Torque workload."""
    if missing := [name for name in drivers.MPI_PROGRAMS if shutil.which(name) is None]:
        packages = "slurm-wlm, slurm-wlm-torque, munge, openmpi-bin and libopenmpi-dev"
        raise BenchFailed(f"needs {', '.join(missing)} (Debian's {packages})")
    if os.geteuid():
        raise BenchFailed("needs root, to run Torque nodes")


@step
def measure(
    experiments: Sequence[Sequence[Workload]], scale: Scale, *, shared: bool
) -> tuple[list[Run], list[float]]:
    """Run experiments side by side, each on its own cluster or on one partition per workload.

    Returns their runs, and samples of the host's CPU utilization in percent.
    """
    runs, host_percent = [Run.empty() for _ in experiments], []
    with contextlib.ExitStack() as stack:
        players = [
            _play(workloads, *_set_up(stack, workloads, scale, shared), scale, run)
            for workloads, run in zip(experiments, runs, strict=True)
        ]
        psutil.cpu_percent()
        sample_at_s = time.monotonic() + _SAMPLE_S
        while players := [each for each in players if next(each, False)]:
            time.sleep(_POLL_S)
            if time.monotonic() >= sample_at_s:
                sample_at_s = time.monotonic() + _SAMPLE_S
                host_percent.append(psutil.cpu_percent())
        host_percent.append(psutil.cpu_percent())
    return runs, host_percent


def _set_up(
    stack: contextlib.ExitStack, workloads: Sequence[Workload], scale: Scale, shared: bool
) -> tuple[dict[str, drivers.Submit], list[_Master]]:
    """Start the clusters and frameworks of one experiment."""
    running = stack.enter_context(processes())
    nodes = scale.nodes if shared else scale.nodes // len(NAMES)
    masters, submit = [], {}
    for number, group in enumerate([workloads] if shared else [[each] for each in workloads]):
        masters.append(_start_cluster(running, number, nodes))
        for workload in group:
            site = drivers.Site(running, masters[-1].address, workload.name, scale.speed)
            site.directory.mkdir()
            submit[workload.name] = stack.enter_context(_DRIVERS[workload.name](site))
    return submit, masters


def _start_cluster(running: Processes, number: int, nodes: int) -> _Master:
    name, port_file = f"master-{number}", running.directory / f"http-{number}.port"
    process, address = running.daemon(name, "--http-port-file", str(port_file))
    master = _Master(address, int(running.wait_for(port_file, process, name)))
    resources = ";".join(f"{resource}:{amount}" for resource, amount in _NODE.items())
    for node in range(nodes):
        flags = ["--master", address, "--resources", resources, "--tasks-on-exit=end"]
        running.daemon(f"agent-{number}-{node}", *flags)
    deadline_s = time.monotonic() + READY_TIMEOUT_S
    while len(master.summary()["slaves"]) < nodes:
        if time.monotonic() > deadline_s:
            raise BenchFailed(f"agents did not register:\n{running.log_tail(name)}")
        time.sleep(_POLL_S)
    return master


def _play(
    workloads: Sequence[Workload],
    submit: Mapping[str, drivers.Submit],
    masters: Sequence[_Master],
    scale: Scale,
    run: Run,
) -> Iterator[bool]:
    """Submit the jobs and record them in `run`. Yield True after each poll until all are done."""
    schedules = [Schedule(each) for each in workloads]
    active: list[tuple[Schedule, Job, drivers.Poll]] = []
    # The frameworks report completion in wall-clock time.
    began_s = time.time()
    sample_at_s, progress_at_s = _SAMPLE_S, _PROGRESS_S

    def unscaled(wall_s: float) -> float:
        return (wall_s - began_s) * scale.speed

    while not all(each.done for each in schedules):
        for schedule, job, poll in active.copy():
            if (ended_s := poll()) is not None:
                schedule.end(job, unscaled(ended_s))
                active.remove((schedule, job, poll))
        for schedule in schedules:
            while schedule.next_s <= (now_s := unscaled(time.time())):
                job = schedule.submit(now_s)
                active.append((schedule, job, submit[schedule.workload.name](job)))
        elapsed_s = time.time() - began_s
        if elapsed_s >= sample_at_s:
            sample_at_s = elapsed_s + _SAMPLE_S
            run.record(elapsed_s * scale.speed, _shares(masters, scale.nodes))
        if elapsed_s >= progress_at_s:
            progress_at_s += _PROGRESS_S
            print(f"{elapsed_s:.0f} s: {_progress(schedules)}", flush=True)
        if elapsed_s > _TIMEOUT_S:
            raise BenchFailed(f"timed out after {_TIMEOUT_S:g} s: {_progress(schedules)}")
        yield True
    run.jobs.update((each.workload.name, each.spans()) for each in schedules)


def _shares(masters: Sequence[_Master], nodes: int) -> dict[str, dict[str, float]]:
    """Return the fractions of all nodes that tasks and executors hold. Offers do not count."""
    used: Counter[tuple[str, str]] = Counter()
    for master in masters:
        for framework in master.summary()["frameworks"]:
            for resource in _NODE:
                used[resource, framework["name"]] += framework["used_resources"][resource]
    return {
        resource: {name: used[resource, name] / (nodes * amount) for name in _DRIVERS}
        for resource, amount in _NODE.items()
    }


def _progress(schedules: Sequence[Schedule]) -> str:
    counts = (f"{s.workload.name} {len(s.ended_s)}/{len(s.workload.jobs)}" for s in schedules)
    return f"jobs done: {', '.join(counts)}"
