"""The synthetic workload: heavy-tailed jobs whose tasks read replicated blocks."""

from __future__ import annotations

import math
import random
from dataclasses import dataclass
from typing import Final

from bench.flow.cell import SimulatedCell
from frameworks.flow.core.jobs import Input, JobSpec, TaskSpec
from mesos_py.resources import Resources
from mesos_py.resources.scalars import MILLI

SLOTS: Final = 12
RACK_SIZE: Final = 40
SERVICE_SHARE: Final = 0.12
MAX_JOB_TASKS: Final = 3000
ONE_SIZE: Final = (Resources.of(cpus=1, mem=128),)
# Varied task sizes that average one CPU, so that the number of tasks is similar to ONE_SIZE's.
MANY_SIZES: Final = tuple(
    Resources.of(cpus=cpus, mem=mem)
    for cpus in (0.2, 0.3, 0.4, 0.5, 0.6, 0.75, 1, 1.25, 2, 3)
    for mem in (16, 24, 32, 48, 64, 96, 128, 160, 208, 256)
)


def host_of(number: int) -> str:
    return f"host-{number}"


def rack_of(number: int) -> str:
    return f"rack-{number // RACK_SIZE}"


def cpus_of(resources: Resources) -> float:
    return resources.scalars.get("cpus", 0) / MILLI


def add_machines(cell: SimulatedCell, count: int) -> None:
    resources = Resources.of(cpus=SLOTS, mem=128 * SLOTS)
    for number in range(count):
        cell.add_agent(host_of(number), rack_of(number), resources)


@dataclass
class Workload:
    """A seeded source of jobs. All tasks are restartable.

    Job sizes follow a Pareto distribution in which 1.2% of jobs exceed 1,000 tasks. Services have
    no inputs and a higher priority. Each batch task reads its own blocks, of up to `block_mb` each,
    with three replicas: two in one rack and one elsewhere.

    Attributes:
        blocks: The lowest and highest number of blocks per batch task.
        sizes: The task sizes. Each job has one of them, chosen at random.
    """

    machines: int
    seed: int = 19
    blocks: tuple[int, int] = (2, 5)
    block_mb: float = 4096.0
    sizes: tuple[Resources, ...] = ONE_SIZE

    def __post_init__(self) -> None:
        self.rng = random.Random(self.seed)
        self._hosts = [host_of(number) for number in range(self.machines)]

    def jobs(self, cpus: float) -> list[JobSpec]:
        """Return jobs that need `cpus` in total, rounded up to a whole task."""
        jobs = []
        while cpus > 0:
            size = min(MAX_JOB_TASKS, int(self.rng.paretovariate(0.64)))
            job = self.job(size, service=self.rng.random() < SERVICE_SHARE, max_cpus=cpus)
            jobs.append(job)
            cpus -= job.instances * cpus_of(job.needs)
        return jobs

    def job(self, size: int, *, service: bool = False, max_cpus: float = math.inf) -> JobSpec:
        needs = self.rng.choice(self.sizes)
        size = math.ceil(min(size, max_cpus / cpus_of(needs)))
        return JobSpec(
            name="service" if service else "batch",
            command="true",
            needs=needs,
            instances=size,
            priority=int(service),
            restartable=True,
            tasks=() if service else tuple(TaskSpec(self._inputs()) for _ in range(size)),
        )

    def _inputs(self) -> tuple[Input, ...]:
        rng, inputs = self.rng, []
        for _ in range(rng.randint(*self.blocks)):
            first, second = rng.randrange(self.machines), rng.randrange(self.machines)
            third = min(second - second % RACK_SIZE + rng.randrange(RACK_SIZE), self.machines - 1)
            hosts = tuple(dict.fromkeys(self._hosts[each] for each in (first, second, third)))
            inputs.append(Input(hosts, rng.uniform(self.block_mb / 16, self.block_mb)))
        return tuple(inputs)
