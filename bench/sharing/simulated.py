"""The workloads on the real master core and DRF allocator, in virtual time."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from typing import Final

from bench.processes import BenchFailed
from bench.report import step
from bench.sharing.models import ExecutorModel, GangModel, Model, TaskModel
from bench.sharing.summary import Comparison, Run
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


@step
def compare_all(experiments: Sequence[Sequence[Workload]], nodes: int) -> list[Comparison]:
    """Run `compare` for several experiments in parallel."""
    if len(experiments) == 1:
        return [compare(experiments[0], nodes)]
    # Forking is unsafe after gRPC has started threads.
    with ProcessPoolExecutor(len(experiments), get_context("spawn")) as pool:
        return list(pool.map(compare, experiments, [nodes] * len(experiments)))


def simulate(workloads: Sequence[Workload], nodes: int, *, shared: bool) -> Run:
    """Simulate the workloads on one `shared` cluster, or on equal static partitions."""
    loop, run = EventLoop(), Run.empty()
    frameworks: dict[str, Model] = {}
    schedules = [Schedule(workload) for workload in workloads]
    groups = [schedules] if shared else [[each] for each in schedules]
    for group in groups:
        cluster = VirtualCluster(loop, "drf", AllocatorOptions())
        for _ in range(nodes // len(groups)):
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
