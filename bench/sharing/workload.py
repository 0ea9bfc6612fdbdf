"""The four workloads of the macrobenchmark, at full size or scaled down.

Task durations are derived from published values for the static partitions only, never from the
published speed-ups.
"""

from __future__ import annotations

import math
import random
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

FACEBOOK, LARGE, ALS, MPI = NAMES = ("facebook", "large", "als", "mpi")
TITLES: Final = {
    FACEBOOK: "Facebook MapReduce mix",
    LARGE: "Large MapReduce mix",
    ALS: "RDD ALS",
    MPI: "Torque/MPI",
}

# Published in section 6.1 of the Mesos paper.
NODES: Final = 96
NODE_CPUS: Final = 4
NODE_MEM_MB: Final = 15 * 1024
# Sum of job run times on a static partition and on the shared cluster.
PUBLISHED_S: Final = {
    FACEBOOK: (7235, 6319),
    LARGE: (3143, 1494),
    ALS: (1684, 1338),
    MPI: (3210, 3352),
}
PUBLISHED_GAIN_PERCENT: Final = {"cpus": 10, "mem": 17}
JOBS: Final = {FACEBOOK: 100, LARGE: 10, ALS: 5, MPI: 8}
# Maps per job -> number of jobs.
FACEBOOK_BINS: Final = {1: 38, 2: 18, 10: 14, 50: 12, 100: 6, 200: 6, 400: 6}
FACEBOOK_GAP_S: Final = 14.0
LARGE_MAPS: Final = 2400
ALS_GAP_S: Final = 120.0
MPI_RANKS: Final = 24

# Assumptions. The first is the median task at Facebook, from section 2 of the paper.
FACEBOOK_TASK_S: Final = 23.0
ALS_STAGES: Final = 20
ALS_TASKS: Final = NODES * NODE_CPUS
MPI_GAP_S: Final = JOBS[FACEBOOK] * FACEBOOK_GAP_S / JOBS[MPI]
# Task durations vary uniformly by this fraction, so that tasks do not end in waves.
JITTER: Final = 0.2
# Every task uses one CPU and this much memory.
TASK_MEM_MB: Final = {FACEBOOK: 2048, LARGE: 2048, ALS: 3072, MPI: 1024}
# The default idle timeout of MapReduce workers, RDD executors and Torque nodes.
IDLE_S: Final = 60.0

_PARTITION_CPUS: Final = NODES * NODE_CPUS // len(NAMES)
_STATIC_JOB_S: Final = {name: PUBLISHED_S[name][0] / JOBS[name] for name in NAMES}
LARGE_TASK_S: Final = _STATIC_JOB_S[LARGE] * _PARTITION_CPUS / LARGE_MAPS
ALS_TASK_S: Final = _STATIC_JOB_S[ALS] * _PARTITION_CPUS / (ALS_STAGES * ALS_TASKS)
MPI_JOB_S: Final = _STATIC_JOB_S[MPI]


@dataclass(frozen=True)
class Scale:
    """A reduction of the experiment.

    Attributes:
        shrink: Divisor of the number of nodes and of each job's tasks.
        speed: Divisor of all durations on a real cluster.
        merge: Number of the large mix's maps that are merged into one longer map. This keeps
            the work and lowers the launch rate.
        max_jobs: Maximum number of jobs per workload, or None for all.
    """

    shrink: int = 1
    speed: float = 1.0
    merge: int = 1
    max_jobs: int | None = None

    def __post_init__(self) -> None:
        if self.shrink < 1 or NODES // len(NAMES) % self.shrink:
            raise ValueError(f"shrink: {self.shrink}: does not divide the nodes of a partition")

    @property
    def nodes(self) -> int:
        return NODES // self.shrink

    def tasks(self, full: int) -> int:
        """Scale a task count, keeping at least one task."""
        return max(1, round(full / self.shrink))


@dataclass(frozen=True)
class Job:
    """A job. Like all times in this package, its durations are in unscaled seconds.

    Attributes:
        gap_s: Time between the previous job and the submission of this one.
        stages: The task durations of each stage. A stage starts when the previous one has ended.
    """

    number: int
    gap_s: float
    stages: tuple[tuple[float, ...], ...]


@dataclass(frozen=True)
class Workload:
    """One framework's jobs. Gaps count from the previous job's end if `serial`, else its start."""

    name: str
    jobs: Sequence[Job]
    serial: bool

    @property
    def work_s(self) -> float:
        """The CPU time that the bodies of all tasks take."""
        return sum(sum(stage) for job in self.jobs for stage in job.stages)

    def stretched(self, factor: float) -> Workload:
        """Return this workload with every task's duration multiplied by `factor`."""
        jobs = [
            replace(job, stages=tuple(tuple(factor * s for s in stage) for stage in job.stages))
            for job in self.jobs
        ]
        return replace(self, jobs=jobs)


def generate(scale: Scale, seed: int) -> list[Workload]:
    """Generate the workloads. A seed gives the same arrivals and job order at every scale."""
    rng = random.Random(seed)
    sizes = [maps for maps, jobs in FACEBOOK_BINS.items() for _ in range(jobs)]
    rng.shuffle(sizes)
    gaps_s = [rng.expovariate(1 / FACEBOOK_GAP_S) for _ in sizes]

    def stage(tasks: int, mean_s: float) -> tuple[float, ...]:
        count = scale.tasks(tasks)
        return tuple(mean_s * rng.uniform(1 - JITTER, 1 + JITTER) for _ in range(count))

    def job(name: str, number: int) -> Job:
        if name == FACEBOOK:
            gap_s, stages = gaps_s[number], [stage(sizes[number], FACEBOOK_TASK_S)]
        elif name == LARGE:
            gap_s, stages = 0.0, [stage(LARGE_MAPS // scale.merge, LARGE_TASK_S * scale.merge)]
        elif name == ALS:
            gap_s, stages = ALS_GAP_S, [stage(ALS_TASKS, ALS_TASK_S) for _ in range(ALS_STAGES)]
        else:
            gap_s, stages = MPI_GAP_S, [(MPI_JOB_S,) * scale.tasks(MPI_RANKS)]
        return Job(number, gap_s if number else 0.0, tuple(stages))

    return [
        Workload(
            name,
            [job(name, number) for number in range(JOBS[name])[: scale.max_jobs]],
            serial=name in (LARGE, ALS),
        )
        for name in NAMES
    ]


def experiments(scale: Scale, seeds: int) -> list[list[Workload]]:
    """Return the four workloads for each seed, with the Facebook mix first.

    The seed varies only the Facebook mix, which alone has random arrivals. The other workloads
    therefore need only one run on their static partitions.
    """
    others = generate(scale, 0)[1:]
    return [[generate(scale, seed)[0], *others] for seed in range(seeds)]


class Schedule:
    """The submission and completion times of one workload's jobs during a run.

    Attributes:
        next_s: When the next job is due; infinite if there is none or it waits for a running job.
    """

    def __init__(self, workload: Workload) -> None:
        self.workload = workload
        self.next_s = workload.jobs[0].gap_s
        self.submitted_s: list[float] = []
        self.ended_s: dict[int, float] = {}

    @property
    def done(self) -> bool:
        return len(self.ended_s) == len(self.workload.jobs)

    def submit(self, now_s: float) -> Job:
        """Record the submission of the next job and return it."""
        job = self.workload.jobs[len(self.submitted_s)]
        self.submitted_s.append(now_s)
        # Counting from the due time keeps a late submission from delaying the later ones.
        self.next_s = math.inf if self.workload.serial else self.next_s + self._next_gap_s()
        return job

    def end(self, job: Job, now_s: float) -> None:
        """Record the completion of a job."""
        self.ended_s[job.number] = now_s
        if self.workload.serial:
            self.next_s = now_s + self._next_gap_s()

    def spans(self) -> list[tuple[float, float]]:
        """Return each job's submission and completion time. All jobs must have ended."""
        return [
            (self.submitted_s[job.number], self.ended_s[job.number]) for job in self.workload.jobs
        ]

    def _next_gap_s(self) -> float:
        jobs, number = self.workload.jobs, len(self.submitted_s)
        return jobs[number].gap_s if number < len(jobs) else math.inf
