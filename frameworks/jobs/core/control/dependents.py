"""Delay a run until dependent jobs finish, for `wait_for_dependents` and for backfills.

The job's run launches its first task only when no dependent job is busy. In return, the dependent
jobs ignore a run that has not begun (see `parents`), so that neither side waits for the other. Only
jobs of the same owner count, because another tenant could otherwise stop the schedule.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from frameworks.jobs.core.control import dependencies, parents
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state import naming
from frameworks.jobs.core.state.records import Job, Run
from frameworks.jobs.core.state.state import State

# A parent polls its children instead of watching them. Reconciling a parent wakes its children. If
# the children also woke the parent, the jobs would wake each other forever.
_POLL_S: Final = 5.0
_MIN_PATIENCE_S: Final = 600.0


def find(s: State, job: Job) -> list[Job]:
    """Return the owner's batch jobs that depend on `job`, even indirectly, nearest first."""
    children = defaultdict(list)
    for each in s.jobs.values():
        if each.type == BATCH and each.current.owner == job.current.owner:
            for name in each.spec.after:
                children[naming.referent(s, each.current, name)].append(each)
    found, known = [job], {job}
    for parent in found:
        found += [each for each in children[parent] if each not in known]
        known.update(children[parent])
    return found[1:]


def obstacle(s: State, job: Job) -> str:
    """Describe the dependent job that delays a new run, if any, and schedule another check."""
    busy = next((each for each in find(s, job) if _is_at_work(s, each)), None)
    if busy is None:
        return ""
    s.wake(job, s.now_s + _POLL_S)
    advice = f"see `mesos-py job status {busy.name}`"
    cause = "wait_for_dependents" if job.spec.wait_for_dependents else "the last result is in use"
    return f"{cause}: job {busy.name!r} has not finished; {advice}"


def _is_at_work(s: State, job: Job) -> bool:
    """Return whether a job has tasks, or can launch tasks without its parents running again."""
    if any(not each.lost_s for each in job.attempts.values()):
        return True
    if job.stopped:
        return False
    if any(_can_proceed(s, job, run) for run in job.active_runs):
        return True
    return not (job.active_runs or job.spec.paused or parents.obstacles(s, job))


def _can_proceed(s: State, job: Job, run: Run) -> bool:
    if parents.hold(s, job, run):
        # A run that has begun may be waiting only for the running tasks of another parent, such as
        # an hourly job. The run can continue when those tasks end.
        waited_for = (naming.referent(s, job.current, e.parent) for e in parents.problems(s, job))
        return run.has_begun and all(each and each.attempts for each in waited_for)
    patience_s = max(parents.period_s(s, job) / 2, _MIN_PATIENCE_S)
    if dependencies.hold(s, job, run):
        # Limit the wait, because the service that the run depends on may never become ready.
        return min(s.now.wall_s - run.start_s, s.now_s - job.freed_s) < patience_s
    return s.now_s - max(run.progress_s, s.started_s) < patience_s
