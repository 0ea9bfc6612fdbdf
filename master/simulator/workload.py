"""Generate synthetic jobs."""

from __future__ import annotations

import math
import random
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from master.simulator.experiment import Workload

# The shape of the heavy-tailed alternative, which is assumed rather than published.
LOGNORMAL_SIGMA: Final = 1.8


@dataclass(slots=True, eq=False)
class Job:
    """A job of equal tasks, of which `left` are not placed yet."""

    kind: str
    submitted_s: float
    size: int
    duration_s: float
    left: int
    attempts: int = 0


def generate(kind: str, workload: Workload, sizes: str, rng: random.Random) -> Iterator[Job]:
    """Yield Poisson arrivals without end. `sizes` is the distribution of counts and durations."""

    def sample(mean: float) -> float:
        if sizes == "exponential":
            return rng.expovariate(1 / mean)
        return rng.lognormvariate(math.log(mean) - LOGNORMAL_SIGMA**2 / 2, LOGNORMAL_SIGMA)

    now_s = 0.0
    while True:
        now_s += rng.expovariate(workload.jobs_per_s)
        size = max(1, math.ceil(sample(workload.tasks)))
        yield Job(kind, now_s, size, sample(workload.duration_s), size)
