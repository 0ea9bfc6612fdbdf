"""Cancel a submission, or some of its indices."""

from __future__ import annotations

from frameworks.jobs.core.control import attempts, runs
from frameworks.jobs.core.state import index_sets
from frameworks.jobs.core.state.records import Job, Run
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN


def cancel_all(s: State, job: Job, reason: str, cause: str = "cancelled") -> None:
    """End the active run of a submission, and stop its tasks."""
    _note(s, job, reason, cause)
    runs.end(s, job, job.runs[RUN], "stopped", reason)
    for each in job.attempts.values():
        if each.run == RUN:
            attempts.stop(s, job, each, reason)


def cancel(s: State, job: Job, chosen: int, reason: str) -> None:
    """Cancel the indices in the bit set `chosen` of an active array.

    This takes several registry writes, each of which leaves the run consistent.
    """
    run = job.runs[RUN]
    _note(s, job, reason, "cancelled")
    if fresh := run.fresh_set() & chosen:
        run.selection = index_sets.pack(run.fresh_set() & ~fresh)
        _count(s, job, run, fresh)
    for retry in list(job.retries.values()):
        if retry.run == RUN and index_sets.has(chosen, retry.index):
            _count(s, job, run, 1 << retry.index)
            attempts.drop_retries(s, job, [retry])
    for attempt in job.attempts.values():
        if attempt.run == RUN and index_sets.has(chosen, attempt.index):
            _count(s, job, run, 1 << attempt.index)
            attempts.stop(s, job, attempt, reason)
    s.wake(job)


def _count(s: State, job: Job, run: Run, indices: int) -> None:
    run.cancelled = index_sets.pack(index_sets.unpack(run.cancelled) | indices)
    s.save(job, run)


def _note(s: State, job: Job, reason: str, cause: str) -> None:
    submission = job.submission
    assert submission is not None
    submission.cancel_s = round(s.now.wall_s, 3)
    submission.cancel_cause, submission.cancel_message = cause, reason
    s.ledger.save(submission)
    s.dirty.update(s.ledger.take_waiters(submission))
