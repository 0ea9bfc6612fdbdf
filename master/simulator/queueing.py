"""The M/G/1 predictions for a scheduler that has room for every job and no conflicts."""

from __future__ import annotations

import math
from collections.abc import Iterable

from master.simulator.experiment import KINDS, Experiment


def predict(experiment: Experiment, kinds: Iterable[str] = KINDS) -> tuple[float, float]:
    """Return the busyness and mean wait of one queue that serves these kinds of job.

    Uses the Pollaczek-Khinchine formula, with geometrically distributed task counts.
    """
    cell = experiment.scaled_cell()
    busyness = second_moment = 0.0
    for kind in kinds:
        workload = getattr(cell, kind)
        t_job, t_task = experiment.decision_s(kind)
        size = workload.mean_size
        mean_s = t_job + t_task * size
        busyness += workload.jobs_per_s * mean_s
        second_moment += workload.jobs_per_s * (mean_s**2 + t_task**2 * size * (size - 1))
    wait_s = second_moment / (2 * (1 - busyness)) if busyness < 1 else math.inf
    return busyness, wait_s / experiment.stretch
