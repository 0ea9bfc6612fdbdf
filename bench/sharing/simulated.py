"""The workloads on the real master core and DRF allocator, in virtual time."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Executor
from typing import Final

from bench.processes import BenchFailed
from bench.sharing.models import ExecutorModel, GangModel, Model, TaskModel
from bench.sharing.summary import Comparison, Run, by_seed
from bench.sharing.workload import (
    ALS,
    FACEBOOK,
    LARGE,
    MPI,
    NODE_CPUS,
    NODE_MEM_MB,
    TASK_MEM_MB,
    Job,
    Schedule,
    Workload,
)
from master.simulator.cluster import VirtualCluster
from master.simulator.events import EventLoop
from mesos_py.allocation import AllocatorOptions
from mesos_py.resources import Resources

MODELS: Final[Mapping[str, type[Model]]] = {
    FACEBOOK: TaskModel,
    LARGE: TaskModel,
    ALS: ExecutorModel,
    MPI: GangModel,
}
SAMPLE_S: Final = 5.0
LIMIT_S: Final = 20_000.0


def compare(workloads: Sequence[Workload], nodes: int) -> Comparison:
    """Run the workloads on static partitions and on a shared cluster."""
    return Comparison(
        simulate(workloads, nodes, shared=False),
        simulate(workloads, nodes, shared=True),
    )


def compare_all(
    pool: Executor, experiments: Sequence[Sequence[Workload]], nodes: int
) -> Callable[[], list[Comparison]]:
    """Start simulating each seed's workloads, and return a function that waits for the results."""
    # The longest simulations start first, so that all cores finish at about the same time.
    shared = [pool.submit(simulate, each, nodes, shared=True) for each in experiments]
    static = [pool.submit(simulate, experiments[0], nodes, shared=False)]
    static += (
        pool.submit(simulate, each[:1], nodes, shared=False, partitions=len(each))
        for each in experiments[1:]
    )
    return lambda: by_seed([each.result() for each in static], [each.result() for each in shared])


def simulate(
    workloads: Sequence[Workload], nodes: int, *, shared: bool, partitions: int = 0
) -> Run:
    """Simulate the workloads on one `shared` cluster, or on equal static partitions.

    By default, there are as many `partitions` as workloads.
    """
    loop, run = EventLoop(), Run.empty()
    frameworks: dict[str, Model] = {}
    schedules = [Schedule(workload) for workload in workloads]
    groups = [schedules] if shared else [[each] for each in schedules]
    for group in groups:
        cluster = VirtualCluster(loop, "drf", AllocatorOptions())
        for _ in range(nodes // (partitions or len(groups))):
            cluster.add_agent(Resources.of(cpus=NODE_CPUS, mem=NODE_MEM_MB))
        for schedule in group:
            name = schedule.workload.name
            frameworks[name] = MODELS[name](cluster, name)
            _drive(loop, schedule, frameworks[name])
    now_s = 0.0
    while not all(each.done for each in schedules):
        if now_s > LIMIT_S:
            late = ", ".join(each.workload.name for each in schedules if not each.done)
            raise BenchFailed(f"simulated jobs did not complete within {LIMIT_S:g} s: {late}")
        loop.run(now_s)
        slots = {name: len(each.held) / nodes for name, each in frameworks.items()}
        cpus = {name: held / NODE_CPUS for name, held in slots.items()}
        mem = {name: held * TASK_MEM_MB[name] / NODE_MEM_MB for name, held in slots.items()}
        run.record(now_s, {"cpus": cpus, "mem": mem})
        now_s += SAMPLE_S
    run.jobs.update((each.workload.name, each.spans()) for each in schedules)
    return run


def _drive(loop: EventLoop, schedule: Schedule, framework: Model) -> None:
    """Submit the schedule's jobs to the framework when they are due."""

    def arm() -> None:
        if schedule.next_s < math.inf:
            loop.at(schedule.next_s, submit, None)

    def submit(_: None) -> None:
        job = schedule.submit(loop.now_s)
        arm()
        framework.submit(job)

    def end(job: Job) -> None:
        schedule.end(job, loop.now_s)
        if schedule.workload.serial:
            arm()

    framework.on_end = end
    arm()
