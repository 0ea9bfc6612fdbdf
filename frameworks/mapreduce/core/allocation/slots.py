"""Apply the opportunistic policies to the tracker's jobs."""

from __future__ import annotations

from collections import Counter
from statistics import fmean
from typing import Final

from frameworks.mapreduce.core.allocation.opportunism import Capacity, Remaining, plan_slots
from frameworks.mapreduce.core.state.jobs import Job, Phase
from frameworks.mapreduce.core.state.scheduler_state import State

_MAX_REMEMBERED: Final = 1000
# Without any history, only the task counts decide.
_DEFAULT_TASK_S: Final = 1.0


def opportunistic_jobs(state: State) -> list[Job]:
    """Return the active jobs that may use more slots than they asked for."""
    return [job for job in state.current.values() if job.active and job.rules.slots.opportunistic]


def replan(state: State, capacity: Capacity) -> None:
    """Set the slots of the opportunistic jobs. `capacity` excludes this tracker's tasks.

    Lowering a job's slots kills nothing; the excess is released as tasks finish.
    """
    jobs = opportunistic_jobs(state)
    taken = Counter(capacity.taken)
    for job in state.current.values():
        for phase in () if job.active and job.rules.slots.opportunistic else job.phases():
            needs = phase.rules.needs.scalars
            taken.update({name: len(phase.live) * milli for name, milli in needs.items()})
    planned = plan_slots([_remaining(state, job) for job in jobs], Capacity(capacity.total, taken))
    for job, slots in zip(jobs, planned, strict=True):
        state.revive = state.revive or slots > job.slots
        job.slots = slots


def _remaining(state: State, job: Job) -> Remaining:
    maps, reduces = (phase.total - phase.done - phase.failed for phase in job.phases())
    needs = (job.maps if maps else job.reduces).rules.needs.scalars
    map_s, reduce_s = (_mean_task_s(state, job, phase) for phase in job.phases())
    return Remaining(job.rules.slots, maps, reduces, map_s, reduce_s, needs)


def _mean_task_s(state: State, job: Job, phase: Phase) -> float:
    """Return the mean duration in this run, or else in the last job of the same name."""
    key = job.spec.name, phase.kind
    if phase.durations:
        state.task_history.pop(key, None)
        state.task_history[key] = fmean(took_s for _, took_s in phase.durations)
        if len(state.task_history) > _MAX_REMEMBERED:
            del state.task_history[next(iter(state.task_history))]
    return state.task_history.get(key, _DEFAULT_TASK_S)
