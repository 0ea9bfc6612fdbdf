"""Record the end of a submission, and keep ended jobs within their storage limits.

An ended job keeps its definition until its `delete_after`, so that it can run again. A submission's
results stay for longer, as the history. Neither can cause new work to be rejected. When storage is
full, the oldest entries are deleted, starting with the owner who stores the most.
"""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.control import jobs
from frameworks.jobs.core.state import ledger, recipes, shared_files, store
from frameworks.jobs.core.state.records import Job, Run
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN, Submission
from mesos_py.model.job_credentials import TOKEN_PREFIX

# A token is made of this many IDs of 32 random bits each, for a total of 256 bits.
_IDS_PER_TOKEN: Final = 8


def activate(s: State, submission: Submission) -> None:
    """Store a new or requeued submission as active."""
    submission.end_s, submission.state, submission.message = None, "", ""
    submission.cancel_s, submission.cancel_cause, submission.cancel_message = None, "cancelled", ""
    if submission.token is not None:
        random = "".join(s.new_id() for _ in range(_IDS_PER_TOKEN))
        s.ledger.set_token(submission, TOKEN_PREFIX + random)
    s.ledger.save(submission)
    s.ledger.recharge(submission)


def settle(s: State, job: Job) -> None:
    """End a submission once its run and tasks have ended, and count an ended job's storage."""
    submission, run = job.submission, job.runs.get(RUN)
    is_open = submission is not None and submission.end_s is None
    if is_open and run is not None and run.end_s is not None and not job.has_tasks(run):
        _end(s, job, run)
    if job.deleting or not job.is_over:
        s.ended.discard(job)
    else:
        _keep_definition(s, job)


def _end(s: State, job: Job, run: Run) -> None:
    submission = run.submission
    assert submission is not None
    submission.end_s, submission.message = round(s.now.wall_s, 3), run.message
    submission.state = "cancelled" if run.state == "stopped" else run.state
    # These limits belong to the command that submitted the run, and do not apply to a requeue.
    submission.cancel_at_s, submission.lease_s = 0.0, None
    if submission.token:
        s.ledger.set_token(submission, "")
    # Only the program that holds a submission's credential knows how to repeat it.
    if submission.token is None and (recipe := recipes.of_job(job)):
        s.ledger.save_recipe(submission, recipe)
    s.ledger.save(submission)
    s.journal.seal()
    s.ledger.recharge(submission)
    s.dirty.update(s.ledger.take_waiters(submission))
    s.shape_lines.leave(job)
    s.framework_lines.leave(job)
    if job.deleting:
        s.wake(job)
    history = s.ledger.history
    while history.total > ledger.MAX_HISTORY_BYTES and history.oldest() != submission.number:
        s.ledger.forget(s.ledger.all[history.oldest()])


def _keep_definition(s: State, job: Job) -> None:
    version, ended = job.current, s.ended
    s.journal.seal()
    size = s.journal.job_bytes[job.id] + sum(map(len, shared_files.contents(version).values()))
    ended.add(version.payer, job, max(store.MIN_JOB_BYTES, size))
    while version.owner is not None and ended.by_owner[version.payer] > store.MAX_OWNER_BYTES:
        _displace(s, ended.oldest(version.payer))
    while ended.total > store.MAX_BYTES:
        _displace(s, ended.oldest())


def _displace(s: State, job: Job) -> None:
    s.ended.discard(job)
    # Check again, because a request may have restarted the job since it was last reconciled.
    if job.is_over:
        jobs.expire(s, job)
        s.journal.seal()
