"""Rerun selected indices of a batch run. This works for any batch job, not only submissions."""

from __future__ import annotations

from frameworks.jobs.core.control import attempts, runs
from frameworks.jobs.core.state import index_sets
from frameworks.jobs.core.state.records import Job, Run, Version
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN
from frameworks.jobs.core.submissions import endings
from mesos_py.errors import Conflict


def _failed(run: Run) -> int:
    return index_sets.of_ranges(run.failed_indices) | index_sets.unpack(run.unlisted)


def version_for(job: Job, run: Run) -> Version:
    """Return the job version that a rerun of the run's indices would use."""
    return job.versions[run.version] if run.end_s is None else job.current


def unsuccessful(job: Job, run: Run) -> int:
    """Return a bit set of the indices that ended without success.

    Raises Conflict if those indices cannot be determined.
    """
    if run.state == "succeeded":
        return 0
    if run.end_s is not None and (job.spec.task.gang or not run.succeeded):
        return index_sets.span(0, run.instances)
    found = _failed(run) | index_sets.unpack(run.cancelled)
    expected = run.ended_count - run.succeeded
    if run.end_s is not None:
        found, expected = found | run.fresh_set(), run.instances - run.succeeded
    if found.bit_count() != expected:
        raise Conflict(f"run {run.number}: its record does not say which indices failed")
    return found


def check(job: Job, run: Run, chosen: int) -> None:
    """Raise Conflict if the indices in the bit set `chosen` cannot be rerun now."""
    spec, what = version_for(job, run).spec, f"run {run.number} of job {job.name!r}"
    if spec.instances != run.instances:
        raise Conflict(f"{what} has {run.instances} indices, but the job now has {spec.instances}")
    if run.end_s is not None and job.active_runs:
        raise Conflict(f"{what} cannot continue while run {job.active_runs[0].number} is active")
    live = index_sets.of(each.index for each in job.attempts.values() if each.run == run.number)
    if live & chosen or (live and run.end_s is not None):
        raise Conflict(f"{what} still has tasks that are stopping; wait until they have ended")
    if (left := (_failed(run) & ~chosen).bit_count()) >= spec.max_failures:
        reason = f"{left} failed indices would remain, and max_failures is {spec.max_failures}"
        raise Conflict(f"{what}: {reason}; include those indices")


def rerun(s: State, job: Job, run: Run, chosen: int) -> None:
    """Requeue ended indices, and reset their retry counts. `check` must have passed."""
    bad, failed = unsuccessful(job, run), _failed(run)
    waiting = run.fresh_set() if run.end_s is None else 0
    if run.end_s is not None:
        _reopen(s, job, run)
    if job.versions[run.version].spec.task.gang:
        run.restarts += run.has_begun
        run.usage = run.gpu_usage = ()
        run.verdict, run.failed_indices, run.not_before_s = "", [], 0.0
        run.next_index = run.succeeded = run.failed = run.failures = 0
    else:
        run.succeeded -= (chosen & ~bad).bit_count()
        _set_failed(run, failed & ~chosen)
        run.cancelled = index_sets.pack(bad & ~failed & ~chosen)
        run.selection = index_sets.pack(waiting | chosen)
        run.next_index = index_sets.members(run.selection)[0]
    run.message, run.progress_s = run.message if run.failed else "", s.now_s
    s.save(job, run)
    s.log(job, f"run {run.number} repeats {chosen.bit_count()} of its {run.instances} indices")
    s.wake(job)


def _reopen(s: State, job: Job, run: Run) -> None:
    attempts.drop_retries(s, job, [r for r in job.retries.values() if r.run == run.number])
    # The run's versions belong to the image and the files that the job had before.
    old = job.versions.get(run.version)
    if old is None or old.document.get("image") != job.current.document.get("image"):
        run.image_digest = run.image_warning = ""
    if old is None or not old.runs_like(job.current):
        run.python, run.packages = "", ()
    run.state, run.end_s, run.version = "running", None, job.current.number
    s.ended.discard(job)
    if run.submission is not None:
        endings.activate(s, run.submission)


def _set_failed(run: Run, failed: int) -> None:
    listed = index_sets.to_ranges(failed)[: runs.MAX_FAILED_RANGES]
    run.failed, run.failed_indices = failed.bit_count(), [list(pair) for pair in listed]
    run.unlisted = index_sets.pack(failed & ~index_sets.of_ranges(listed))


def void_results(s: State, job: Job) -> None:
    """Reset the results of requeued indices, so that a cancelled index shows no old result.

    This takes one registry write per index, so call it after the request's atomic write.
    """
    run = job.runs.get(RUN)
    if run is None or run.submission is None or run.end_s is not None or run.verdict:
        return
    for index, result in run.submission.results.items():
        if result.state != "pending" and run.is_fresh(index):
            result.state = "pending"
            s.ledger.save(run.submission, index)
            s.journal.seal()
