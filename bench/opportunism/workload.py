"""The simulated clusters and jobs of the opportunistic MapReduce experiment."""

from __future__ import annotations

import math
import random
from dataclasses import dataclass, replace
from itertools import takewhile
from typing import Final

from master.simulator import experiment, workload

# The numbers of workers that a job may request, from section 6 of the Omega paper. The paper also
# lists 1,000, which is too large for the simulated clusters.
REQUESTS: Final = (5, 11, 200)
# The paper says that a fifth of all jobs are MapReduce jobs.
OTHERS_PER_JOB: Final = 4
# The number of map tasks per requested slot is log-normal with this (mu, sigma). The values are
# chosen to match the paper's speed-ups: 60% exceed 1, and the 80th percentile is 3.5.
WAVES: Final = (0.29, 1.14)
MAPS_PER_REDUCE: Final = 10
TASK_S: Final = (30.0, 90.0)


@dataclass(frozen=True)
class Cell:
    """A simulated cluster.

    Attributes:
        slots: The total number of task slots.
        service_slots: The slots that services occupy permanently.
        gap_s: The mean time between arrivals of MapReduce jobs.
    """

    slots: int
    service_slots: int
    gap_s: float


CELLS: Final = {"busy": Cell(8000, 4800, 32), "light": Cell(2000, 200, 128)}


@dataclass(frozen=True)
class Job:
    """A job whose tasks each take one slot for `task_s`."""

    submitted_s: float
    requested: int
    maps: int
    reduces: int
    task_s: float


def generate(cell: Cell, count: int, seed: int) -> tuple[list[Job], list[Job]]:
    """Return `count` MapReduce jobs, and the other batch jobs that arrive in the same period."""
    rng, now_s, jobs = random.Random(seed), 0.0, []
    for _ in range(count):
        now_s += rng.expovariate(1 / cell.gap_s)
        requested = rng.choice(REQUESTS)
        maps = max(1, round(requested * rng.lognormvariate(*WAVES)))
        reduces = math.ceil(maps / MAPS_PER_REDUCE)
        jobs.append(Job(now_s, requested, maps, reduces, rng.uniform(*TASK_S)))
    batch = replace(experiment.CELLS["A"].batch, jobs_per_s=OTHERS_PER_JOB / cell.gap_s)
    arrivals = workload.generate("batch", batch, "exponential", rng)
    return jobs, [
        Job(each.submitted_s, each.size, each.size, 0, each.duration_s)
        for each in takewhile(lambda each: each.submitted_s < now_s, arrivals)
    ]
