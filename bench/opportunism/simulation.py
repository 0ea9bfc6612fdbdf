"""Run jobs on a pool of slots in virtual time, with the job tracker's slot planner."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from bench.opportunism.workload import Cell, Job
from bench.report import step
from frameworks.mapreduce.core.allocation.opportunism import Capacity, Remaining, plan_slots
from frameworks.mapreduce.core.state.job_options import SlotOptions
from master.simulator.events import EventLoop

BASELINE: Final = "none"
_SLOT: Final = {"slots": 1}
_SAMPLE_S: Final = 10
# The warm-up time, because the batch load takes a few task durations to reach a steady state.
_WARM_UP_S: Final = 1000


@dataclass(frozen=True)
class Outcome:
    """The result of one simulation.

    Attributes:
        job_s: Each MapReduce job's time from submission to completion, in input order.
        other_s: The same times for the other batch jobs.
        utilization: Periodic samples of the cluster's utilization.
    """

    job_s: list[float]
    other_s: list[float]
    utilization: list[float]


class _Progress:
    """A job's unfinished and running tasks."""

    def __init__(self, job: Job, *, mapreduce: bool) -> None:
        self.job, self.mapreduce = job, mapreduce
        self.maps, self.reduces = job.maps, job.reduces
        self.running = 0
        self.elapsed_s = 0.0

    @property
    def waiting(self) -> int:
        return (self.maps or self.reduces) - self.running

    def remaining(self, policy: str) -> Remaining:
        options, task_s = SlotOptions(self.job.requested, policy), self.job.task_s
        return Remaining(options, self.maps, self.reduces, task_s, task_s, _SLOT)


class _Pool:
    """A pool of slots without preemption.

    Jobs get their requested slots in order of arrival, and the policy assigns the remaining slots.
    """

    def __init__(self, cell: Cell, policy: str) -> None:
        self.loop = EventLoop()
        self.used = cell.service_slots
        self._slots, self._policy = cell.slots, policy
        self._active: list[_Progress] = []

    def submit(self, progress: _Progress) -> None:
        self._active.append(progress)
        self._schedule()

    def _schedule(self) -> None:
        for each in self._active:
            self._launch(each, each.job.requested)
        jobs = [each for each in self._active if each.mapreduce]
        if self._policy == BASELINE or not any(each.waiting for each in jobs):
            return
        taken = self.used - sum(each.running for each in jobs)
        capacity = Capacity({"slots": self._slots}, {"slots": taken})
        planned = plan_slots([each.remaining(self._policy) for each in jobs], capacity)
        for each, slots in zip(jobs, planned, strict=True):
            self._launch(each, slots)

    def _launch(self, progress: _Progress, limit: int) -> None:
        count = min(progress.waiting, limit - progress.running, self._slots - self.used)
        if count > 0:
            progress.running += count
            self.used += count
            self.loop.after(progress.job.task_s, self._finish, (progress, count))

    def _finish(self, wave: tuple[_Progress, int]) -> None:
        progress, count = wave
        progress.running -= count
        self.used -= count
        if progress.maps:
            progress.maps -= count
        else:
            progress.reduces -= count
        if not (progress.maps or progress.reduces):
            progress.elapsed_s = self.loop.now_s - progress.job.submitted_s
            self._active.remove(progress)
        self._schedule()


@step
def simulate(cell: Cell, jobs: Sequence[Job], others: Sequence[Job], policy: str) -> Outcome:
    """Run all jobs to completion. The policy applies to `jobs`, and not to `others`."""
    pool = _Pool(cell, policy)
    mapreduce = [_Progress(job, mapreduce=True) for job in jobs]
    batch = [_Progress(job, mapreduce=False) for job in others]
    for each in (*mapreduce, *batch):
        pool.loop.at(each.job.submitted_s, pool.submit, each)
    samples = []
    for at_s in range(_WARM_UP_S, int(jobs[-1].submitted_s), _SAMPLE_S):
        pool.loop.run(at_s)
        samples.append(pool.used / cell.slots)
    pool.loop.run()
    return Outcome([j.elapsed_s for j in mapreduce], [j.elapsed_s for j in batch], samples)
