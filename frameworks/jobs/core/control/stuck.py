"""Keep a run that cannot proceed from blocking a corrected job file or the job's next run.

Only runs without tasks are ended here, because `overlap = "skip"` forbids a second copy of a task.
A task that is running, or may be running on a lost agent, must be ended by `timeout`,
`replace_after`, the user or an operator.
"""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.control import runs
from frameworks.jobs.core.state.records import Job, Run, Version, Wait
from frameworks.jobs.core.state.rewind import UNKNOWN_RESULT
from frameworks.jobs.core.state.state import State

# A run with successful indices is not stuck until it has made no progress for this long, even if
# its schedule has a short period. The cluster may only be busy.
_MIN_PATIENCE_S: Final = 600.0


def _is_outdated(job: Job, run: Run, version: Version) -> bool:
    own = job.versions[run.version]
    return (own.revision, run.instances) != (version.revision, version.spec.instances)


def is_renewed_by(s: State, job: Job, run: Run, version: Version) -> bool:
    """Return whether `version` replaces an outdated run that has no tasks and no successes yet."""
    # Skip a paused job, which starts no runs. Also skip a job without a schedule or parents,
    # because `job apply` replaces the runs of such a job directly.
    if version.spec.paused or not version.has_trigger:
        return False
    if s.rewind.holds(job.id, run.number):
        return False  # The run may have finished since the registry was saved.
    return _is_outdated(job, run, version) and not (run.succeeded or job.has_tasks(run))


def renew_outdated(s: State, job: Job) -> None:
    """Restart the runs of older versions with the current version, unless work would be lost."""
    for run in job.active_runs:
        if is_renewed_by(s, job, run, job.current):
            runs.end(s, job, run, "stopped", f"replaced by version {job.current.number}")
            new = runs.start(s, job, "apply", run.scheduled_s)
            new.env, new.queued_s = run.env, run.queued_s or run.start_s
            new.needs_parents = run.needs_parents or run.cause == "after"
            new.backfill = run.backfill


def is_stuck(s: State, job: Job, run: Run, period_s: float) -> bool:
    """Return whether a run has no tasks and has made no progress for too long.

    The limit is normally half of `period_s`, the usual time between the job's runs.
    """
    if run.backfill and not (run.has_begun or job.spec.wait_for_dependents):
        # A backfill waits for dependent jobs to finish. Limit that wait, so that a hung dependent
        # job cannot block the schedule forever.
        return s.now.wall_s - run.start_s >= period_s / 2
    if run.held or job.has_tasks(run):
        return False
    patience_s = period_s / 2
    is_failing = any(each.failures for each in job.retries.values() if each.run == run.number)
    if run.succeeded and not (is_failing or _is_outdated(job, run, job.current)):
        patience_s = max(patience_s, _MIN_PATIENCE_S)
    return s.now_s - run.progress_s >= patience_s


def give_way(s: State, job: Job, run: Run) -> float:
    """End a stuck run so that the next run can start.

    Return the time at which the stuck run was queued, so that the next run can take over its place
    in the queue.
    """
    if s.rewind.holds(job.id, run.number):
        runs.end(s, job, run, "stopped", UNKNOWN_RESULT)
        return run.queued_s or run.start_s
    failures = (each.message for each in job.retries.values() if each.run == run.number)
    cause = run.message or next(filter(None, failures), "")
    message = "had no running task when the next run was due"
    job.last_result = "failed"
    runs.end(s, job, run, "failed", f"{message}; last failure: {cause}" if cause else message)
    return run.queued_s or run.start_s


def advice(job: Job) -> list[Wait]:
    """Return advice for the user if an active run has caused the schedule to skip a run."""
    active, latest = job.active_runs, next(reversed(job.runs.values()), None)
    if not (job.spec.schedule and active and latest and latest.state == "skipped"):
        return []
    limit = 'a timeout or overlap = "replace" ends such runs'
    if any(each.lost_s for each in job.attempts.values()):
        limit = "a shorter replace_after ends such runs"
    run = active[0]
    text = f"times are skipped until run {run.number} ends; {_how_to_repeat(job, run)}; {limit}"
    return [Wait(0, [], text)]


def backlog(job: Job, run: Run) -> Wait:
    """Return advice for the user when a long run keeps a job from using newer parent results."""
    advice = f"if it hangs, use `mesos-py job stop {job.name}` and `mesos-py job start {job.name}`"
    return Wait(0, [], f"after: newer results wait for run {run.number} to end; {advice}")


def _how_to_repeat(job: Job, run: Run) -> str:
    stop = f"`mesos-py job stop {job.name}`"
    return (
        f"to start it again, use {stop} and `mesos-py job start {job.name} --repeat {run.number}`"
    )
