"""Cancel a submission at its deadline, or when the client that it depends on has disappeared.

Most attached runs do not depend on their client: a laptop may sleep for a week, and catch up with
the output afterwards. There are two exceptions. The owner can ask for a lease. And a task that
waits for its client's standard input would otherwise hold its resources forever.
"""

from __future__ import annotations

from collections.abc import Iterable

from frameworks.jobs.core.control import attempts
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN, Submission
from frameworks.jobs.core.submissions import cancelling
from frameworks.jobs.protocol import INPUT_LEASE_S, LEASE_SLACK_S
from mesos_py.config.types import duration_text


def renew(s: State, job: Job, fed: Iterable[str]) -> None:
    """Restart a submission's lease. The tasks in `fed` have all of their input."""
    assert job.submission is not None
    job.submission.renewed_s = s.now_s
    for attempt in filter(None, map(job.attempts.get, fed)):
        attempt.has_input = True
        s.save(job, attempt)
        s.journal.seal()


def enforce(s: State, job: Job) -> None:
    """Cancel a job's submission if its time is up, or else set a timer for that moment."""
    submission, run = job.submission, job.runs.get(RUN)
    if submission is None or run is None or run.end_s is not None:
        return
    if submission.cancel_at_s and attempts.is_due(s, job, submission.cancel_at_s):
        cancelling.cancel_all(s, job, "its --timeout has expired", "timeout")
    elif (lease := _lease(s, job, submission)) is not None:
        start_s, length_s = lease
        if s.now_s < (end_s := start_s + length_s + LEASE_SLACK_S):
            s.wake(job, end_s)
        else:
            reason = f"its `mesos-py run` was out of contact for {duration_text(length_s)}"
            cancelling.cancel_all(s, job, reason)


def _lease(s: State, job: Job, submission: Submission) -> tuple[float, float] | None:
    """Return the monotonic start and the length of the submission's lease, if it has one now."""
    # The client could not renew its lease while no scheduler was running.
    renewed_s = max(submission.renewed_s, s.started_s)
    if submission.lease_s is not None:
        return renewed_s, submission.lease_s
    live = job.attempts.values() if submission.has_stdin else ()
    if not (starts := [each.start_s for each in live if each.ran and not each.has_input]):
        return None
    waiting_since_s = s.now_s - (s.now.wall_s - min(starts))
    return max(renewed_s, waiting_since_s), INPUT_LEASE_S
