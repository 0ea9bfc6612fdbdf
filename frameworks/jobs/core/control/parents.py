"""Decide when a batch job may run, given its *parents*: the batch jobs in its `after` field.

A task may start only while the job's inputs are usable. No parent may be running, each parent's
latest run must have succeeded, and those runs must belong to the same schedule period (see
`nights`). A new run also needs new inputs: every parent must have succeeded since the job last used
its parents' results.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator
from typing import Final, NamedTuple

from frameworks.jobs.core.control import nights, schedules
from frameworks.jobs.core.control.dependencies import find_parent, watch
from frameworks.jobs.core.control.nights import Result, time_text
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state.records import Job, Run, Version
from frameworks.jobs.core.state.state import State

# The period assumed for a pipeline that has no schedule.
_UNSCHEDULED_PERIOD_S: Final = 3600.0


class Problem(NamedTuple):
    """Why a parent's result cannot be used, with advice for the user.

    `is_busy` means that the parent is running or about to run.
    """

    parent: str
    what: str
    advice: str = ""
    is_busy: bool = False

    @property
    def fact(self) -> str:
        """The description of the problem, without the advice."""
        return f"after: job {self.parent!r} {self.what}"

    def __str__(self) -> str:
        return f"{self.fact}; {self.advice}" if self.advice else self.fact


def obstacles(s: State, job: Job) -> list[Problem]:
    """Return what keeps a new run from starting, and wake the job when a parent changes."""
    if found := problems(s, job):
        return found
    used = [each for each in _parents(s, job) if not _unused(job, each)]
    if used and _catches_up(s, job):
        return []
    return [Problem(each.name, "has not succeeded since the last run") for each in used]


def would_trigger(s: State, job: Job, version: Version) -> bool:
    """Return whether the parents' present results would start a run if the job had `version`."""
    if job.type != BATCH or job.attempts or version.spec.paused or not version.parents:
        return False
    trial = _with_version(job, version)
    return not _problems(s, trial) and (has_new_results(s, trial) or _catches_up(s, trial))


def is_one_off(s: State, job: Job, version: Version) -> bool:
    """Return whether the job's pipeline starts with jobs that run when they are applied."""
    trial = _with_version(job, version)
    for source in sources(s, trial, trial):
        # The definition that produced the result counts too. Otherwise, a file that also edits
        # the source could start a step that the dry run, which sees each job alone, did not name.
        ran = source.versions.get(source.last_run.version) if source.last_run else None
        if source.spec.schedule or source.spec.paused:
            return False
        if ran and (ran.spec.schedule or ran.spec.paused or ran.parents != source.current.parents):
            return False
    return True


def _with_version(job: Job, version: Version) -> Job:
    trial = copy.copy(job)
    trial.versions = {version.number: version}
    return trial


def _catches_up(s: State, job: Job) -> bool:
    """Return whether the job must rerun because its last run used mismatched parent results.

    This applies only to parents without schedules. `nights.is_realigned` has an example.
    """
    pairs = []
    for result in results(s, job):
        good = [run for run in result.job.runs.values() if run.state == "succeeded"]
        position = len(good) - 1 - _unused(job, result.job)
        if result.period_s or result.job.id not in job.seen or not 0 <= position < len(good):
            return False
        pairs.append((result._replace(run=good[position]), result))
    return nights.is_realigned(pairs)


def has_new_results(s: State, job: Job) -> bool:
    """Return whether every parent has succeeded since the job last used that parent's result."""
    return all(_unused(job, each) for each in _parents(s, job))


def hold(s: State, job: Job, run: Run) -> str:
    """Return why a run cannot launch tasks now, and wake the job when a parent changes."""
    is_strict = run.cause == "after" or run.needs_parents
    return next((str(each) for each in problems(s, job) if is_strict or each.is_busy), "")


def problems(s: State, job: Job) -> list[Problem]:
    """Return why the parents' results are unusable, and wake the job when a parent changes."""
    for name in job.current.parents:
        watch(s, job, name)
    return _problems(s, job)


def _problems(s: State, job: Job) -> list[Problem]:
    found = []
    for name in job.current.parents:
        if problem := _problem(s, job, name, find_parent(s, job.current, name)):
            found.append(problem)
    if not found and len(job.current.parents) > 1 and (pair := nights.find_stale(results(s, job))):
        found.append(_staleness(*pair))
    return found


def _problem(s: State, job: Job, name: str, parent: Job | None) -> Problem | None:
    if parent is None:
        return Problem(name, "does not exist")
    if parent.type != BATCH:
        return Problem(name, f"is a {parent.type} job")
    if active := [run for run in parent.active_runs if not _is_deferred(job, parent, run)]:
        advice = f"see `mesos-py job status {name}`"
        return Problem(name, f"has not finished run {active[0].number}", advice, is_busy=True)
    if any(not each.lost_s for each in parent.attempts.values()):
        return Problem(name, "still has tasks that are stopping", is_busy=True)
    if not _waits_for(parent, job) and _is_due(s, parent):
        return Problem(name, "is about to start a run", is_busy=True)
    if (run := _last_run(job, parent)) is None:
        return Problem(name, "has not succeeded yet", _idleness(parent))
    if run.state == "succeeded" and parent.last_result == "failed" and not _waits_for(parent, job):
        # An earlier run overlapped the latest one, and failed after it.
        run = next((r for r in reversed(parent.runs.values()) if r.state == "failed"), run)
    if run.state == "succeeded":
        return None
    what = "failed" if run.state == "failed" else "was stopped"
    advice = f"`mesos-py job start {name} --repeat {run.number}` repeats that run"
    return Problem(name, f"{what} in run {run.number}", advice)


def _waits_for(parent: Job, job: Job, *, is_backfill: bool = False) -> bool:
    waits = is_backfill or parent.spec.wait_for_dependents
    return waits and parent.current.owner == job.current.owner


def _is_deferred(job: Job, parent: Job, run: Run) -> bool:
    """Return whether a parent's run has not begun, and has to wait for `job` to finish."""
    if run.has_begun or not _waits_for(parent, job, is_backfill=run.backfill):
        return False
    # A stuck run that was ended to let a later run start is recorded as failed. Ignore that failure
    # once a later run exists.
    return run.state != "failed" or run is not parent.last_run


def _last_run(job: Job, parent: Job) -> Run | None:
    """Return the parent's run whose result the job would read."""
    ran = (run for run in reversed(parent.runs.values()) if not run.times)
    return next((run for run in ran if not _is_deferred(job, parent, run)), None)


def _is_due(s: State, parent: Job) -> bool:
    """Return whether a parent is about to start a run.

    After a scheduler restart, a child can be reconciled before its parent has started a due run.
    """
    if parent.current.parents and parent in s.dirty and not (parent.stopped or parent.spec.paused):
        return has_new_results(s, parent)
    return (next_s := schedules.next_time_s(parent)) is not None and next_s <= s.now.wall_s


def _idleness(parent: Job) -> str:
    if not (parent.stopped or parent.spec.paused):
        return ""
    state = "stopped" if parent.stopped else "paused"
    return f"it is {state}, and `mesos-py job start {parent.name}` runs it"


def _staleness(old: Result, new: Result) -> Problem:
    what = (
        f"has its result for {time_text(old.time_s)}, "
        f"but job {new.job.name!r} for {time_text(new.time_s)}"
    )
    # If the user started `old` manually after `new`, the user is repeating an earlier schedule
    # period. In that case, suggest repeating the same period for the other parent.
    is_repeat = old.run.start_s > new.run.start_s and old.run.cause == "start"
    other, time_s = (new, old.time_s) if is_repeat else (old, new.time_s)
    command = f"mesos-py job start {other.job.name} --scheduled-time {time_text(time_s)}"
    return Problem(old.job.name, what, f"wait for its next run, or use `{command}`")


def _parents(s: State, job: Job) -> Iterator[Job]:
    found = (find_parent(s, job.current, name) for name in job.current.parents)
    return (each for each in found if each is not None)


def _unused(job: Job, parent: Job) -> int:
    """Count the parent's successful runs since `job` last used the parent's result."""
    return parent.totals.get("succeeded", 0) - job.seen.get(parent.id, 0)


def results(s: State, job: Job) -> list[Result]:
    """Return the latest run of each parent that has one."""
    found = ((each, _last_run(job, each)) for each in _parents(s, job))
    return [Result(each, run, sources(s, job, each)) for each, run in found if run is not None]


def sources(s: State, job: Job, start: Job) -> frozenset[Job]:
    """Return the jobs that determine how often the job `start` runs.

    Follow the dependencies of `start` up to the jobs that have no parents, and keep the jobs with
    the longest schedule period. Jobs that the owner of `job` may not view are ignored.
    """
    roots, queue, known = [], [start], {start}
    while queue:
        child = queue.pop()
        found = (find_parent(s, job.current, name) for name in child.current.parents)
        if not (above := {each for each in found if each is not None}):
            roots.append(child)
        queue += above - known
        known |= above
    return nights.slowest(roots)


def period_s(s: State, job: Job) -> float:
    """Return the usual time between the runs of the job's pipeline."""
    return max(map(nights.period_s, sources(s, job, job)), default=0.0) or _UNSCHEDULED_PERIOD_S


def time_s(s: State, job: Job) -> float | None:
    """Return the scheduled time that a run inherits from the job's parents, or None."""
    return nights.leading(found)[-1].time_s if (found := results(s, job)) else None


def unused_nights(s: State, job: Job) -> list[float]:
    """Return the scheduled times of earlier periods in which a parent ran but this job did not."""
    best: list[float] = []
    for result in nights.leading(results(s, job)):
        parent, count = result.job, _unused(job, result.job)
        if count < 2 or parent.id not in job.seen:
            continue
        good = [run for run in parent.runs.values() if run.state == "succeeded"][-count:]
        # Keep one result per schedule period. All results of a period have the same next scheduled
        # time.
        times = {result.next_s(t): t for run in good if (t := run.scheduled_s) is not None}
        for each in (result.time_s, *(run.scheduled_s for run in job.runs.values())):
            if each is not None:
                times.pop(result.next_s(each), None)
        best = max(best, list(times.values()), key=len)
    return best


def mark_used(s: State, job: Job) -> None:
    """Mark the parents' current results as used, so that they trigger no further run."""
    job.seen = {each.id: each.totals.get("succeeded", 0) for each in _parents(s, job)}
    s.save(job)
