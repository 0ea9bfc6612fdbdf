"""Keep a submission from starting while it is on hold, or until its start time.

Whoever may control another person's work is an operator for that work. An operator holds work to
protect the cluster or other users, which would be pointless if the owner could undo the hold. Such
a hold therefore also covers the later runs of the submission's job, which `job apply` can add.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Final

from frameworks.jobs.core.control import attempts, runs
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN
from mesos_py.errors import Forbidden, InvalidValue
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller

_YEAR_3000_S: Final = 32_503_680_000
# Bounds how long it takes to notice that the clock was set forward.
_MAX_SLEEP_S: Final = 600.0
_ANONYMOUS: Final = "(anonymous)"


def start_time(value: object) -> float:
    """Validate the `start_at` of a request. Raises InvalidValue."""
    if (
        isinstance(value, bool)
        or not isinstance(value, int | float)
        or not 0 <= value < _YEAR_3000_S
    ):
        raise InvalidValue("start_at", value, "must be a Unix time in seconds")
    return float(value)


def holder(caller: Caller, job: Job | None) -> str:
    """Return the `held_by` of a hold that the caller places."""
    if job is None or caller.principal == job.current.owner:
        return ""
    return caller.principal or _ANONYMOUS


def may_release(caller: Caller, job: Job) -> bool:
    """Return false if an operator holds the job's submission, and the caller may not undo that.

    The holder may release the work, and so may anyone who controls the holder's own work, except
    the owner.
    """
    if job.submission is None or not (held_by := job.submission.held_by):
        return True
    name = holder(caller, job)
    return bool(name) and (name == held_by or caller.may(Action.TEARDOWN_FRAMEWORKS, held_by))


def require_release(caller: Caller, job: Job | None) -> None:
    """Raise Forbidden unless `may_release`."""
    if job is not None and job.submission is not None and not may_release(caller, job):
        number, held_by = job.submission.number, job.submission.held_by
        error = caller.denied("job_release", job.name, "an operator holds it")
        text = f"submission {number} is held by {held_by}, and only an operator can release it"
        raise Forbidden(text, **error.fields)


def withhold(s: State, job: Job) -> None:
    """Keep a held or deferred submission from launching tasks. Its running tasks continue."""
    if (submission := job.submission) is None:
        return
    held = {run.number: run for run in job.active_runs if run.number == RUN or submission.held_by}
    if not held:
        return
    release = f"`mesos-py job release {submission.number}`"
    if submission.held_by:
        cause, reason = "hold", f"held by {submission.held_by} until an operator runs {release}"
    elif submission.is_held:
        cause, reason = "hold", f"on hold until {release}"
    elif not attempts.is_due(s, job, submission.start_at_s, _MAX_SLEEP_S):
        start = datetime.fromtimestamp(submission.start_at_s, UTC)
        cause, reason = "deferred", f"deferred until {start:%Y-%m-%d %H:%M:%S} UTC"
    else:
        return
    for run in held.values():
        runs.withhold(job, run, reason, cause)
    job.waits = [w._replace(reason=reason, cause=cause) if w.run in held else w for w in job.waits]
    if s.shape_lines.of(job) is not None and (framework := s.find_framework(job.current)):
        s.demand_changed(framework)  # The job leaves the backlog.
