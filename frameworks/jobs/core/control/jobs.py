"""Reconcile, stop and delete jobs of any type."""

from __future__ import annotations

from frameworks.jobs.core.control import (
    attempts,
    evictions,
    gangs,
    health,
    returns,
    runs,
    service_ports,
    services,
    triggers,
    updates,
    versions,
)
from frameworks.jobs.core.control.rollout import HasRoom
from frameworks.jobs.core.control.scaling import FindBlocker
from frameworks.jobs.core.spec.job import BATCH
from frameworks.jobs.core.state import naming, results
from frameworks.jobs.core.state.framework import Framework
from frameworks.jobs.core.state.records import Attempt, Job
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.store import Part
from frameworks.jobs.core.templates import inputs


def reconcile(
    s: State, job: Job, has_room: HasRoom, find_blocker: FindBlocker, could_fit: gangs.CouldFit
) -> None:
    """Stop the job's unwanted attempts, and set `job.wants` to the instances to launch."""
    service_ports.backfill(s, job)
    gangs.check_lost(s, job, could_fit)
    attempts.tend(s, job, _on_given_up)
    evictions.review(s, job)
    if job.stopped:
        job.wants, job.waits = [], []
        clear(s, job)
    elif job.type == BATCH:
        job.wants, job.waits = [], []
        runs.settle(s, job)
        triggers.fire(s, job)
        runs.reconcile(s, job)
        if job.trails:
            s.journal.seal()
            s.prune_trails(job)
    else:
        services.reconcile(s, job, has_room, find_blocker)
        health.restart_unhealthy(s, job)
    versions.prune(s, job)
    if not job.deleting and _has_expired(s, job):
        expire(s, job)
    s.pin_uploads(job)
    # Delete the job only after its submission's result is stored, because that result is computed
    # from the job's run.
    is_recorded = job.submission is None or job.submission.end_s is not None
    if job.deleting and not job.attempts and is_recorded:
        _delete(s, job)


def _on_given_up(s: State, job: Job, attempt: Attempt) -> None:
    spec = job.version_of(attempt).spec
    if not spec.task.gang:
        if spec.rerun or attempt.stopping:
            attempts.retry(s, job, attempt, attempt.failures)
        else:
            runs.on_end(s, job, attempt, gangs.UNREACHABLE)
        if spec.rerun and not (attempt.stopping or attempt.dying):
            returns.remember(s, job, attempt)
    results.record(s, job, attempt, gangs.UNREACHABLE)


def expire(s: State, job: Job) -> None:
    """Mark an ended job for deletion."""
    job.deleting = True
    stop(s, job, "expired")


def stop(s: State, job: Job, reason: str) -> None:
    """Mark a job as stopped, and end its update or runs."""
    job.stopped = True
    for run in job.active_runs:
        runs.end(s, job, run, "stopped", reason)
    if job.update is not None and job.update.active:
        updates.enter(s, job, "cancelled", reason)
    s.log(job, reason)
    s.wake(job)
    clear(s, job)


def ended_by_teardown(s: State, framework: Framework) -> list[Job]:
    """Return the jobs that a teardown of their framework stops."""
    own = (job for job in s.jobs.values() if s.find_framework(job.current) is framework)
    return [
        job
        for job in dict.fromkeys((*own, *framework.tasks.values()))
        if not job.stopped and (job.type != BATCH or job.active_runs or job.current.has_trigger)
    ]


def clear(s: State, job: Job) -> None:
    """Stop all attempts of a stopped job."""
    for attempt in job.attempts.values():
        attempts.stop(s, job, attempt, "the job was stopped")
    attempts.drop_retries(s, job, list(job.retries.values()))


def _has_expired(s: State, job: Job) -> bool:
    if job.spec.delete_after_s is None or not job.runs or job.active_runs:
        return False
    end_s = max(run.end_s or 0.0 for run in job.runs.values())
    return attempts.is_due(s, job, end_s + job.spec.delete_after_s)


def _delete(s: State, job: Job) -> None:
    naming.release(s, job)
    *older, current = job.versions.values()
    history: list[Part] = [*job.trails.values(), *job.runs.values(), *older]
    for each in history:
        s.erase(job, each)
        s.journal.seal()
    for part in (current, job.update, None):
        s.erase(job, part)
    del s.jobs[job.name]
    s.files.release(job)
    if s.addresses.of(job):
        s.dirty.update(s.referrers.get(job.spec.name, {}))
    s.addresses.release(job)
    s.sweep_frameworks_of(job)
    s.dirty.pop(job, None)
    inputs.forget(s, job)
    s.timers.cancel(("job", job.name))
    for name in [name for name, waiting in s.dependents.items() if job in waiting]:
        s.dirty.update({each: None for each in s.dependents.pop(name) if each is not job})
