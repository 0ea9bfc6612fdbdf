"""Keep a submission from starting while it is on hold, or until its start time."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Final

from frameworks.jobs.core.control import attempts, runs
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN
from mesos_py.errors import InvalidValue

_YEAR_3000_S: Final = 32_503_680_000
# Bounds how long it takes to notice that the clock was set forward.
_MAX_SLEEP_S: Final = 600.0


def start_time(value: object) -> float:
    """Validate the `start_at` of a request. Raises InvalidValue."""
    if (
        isinstance(value, bool)
        or not isinstance(value, int | float)
        or not 0 <= value < _YEAR_3000_S
    ):
        raise InvalidValue("start_at", value, "must be a Unix time in seconds")
    return float(value)


def withhold(s: State, job: Job) -> None:
    """Keep a held or deferred submission from launching tasks. Its running tasks continue."""
    submission, run = job.submission, job.runs.get(RUN)
    if submission is None or run is None or run.end_s is not None:
        return
    if submission.is_held:
        cause, reason = "hold", f"on hold until `mesos-py job release {submission.number}`"
    elif not attempts.is_due(s, job, submission.start_at_s, _MAX_SLEEP_S):
        start = datetime.fromtimestamp(submission.start_at_s, UTC)
        cause, reason = "deferred", f"deferred until {start:%Y-%m-%d %H:%M:%S} UTC"
    else:
        return
    runs.withhold(job, run, reason, cause)
    job.waits = [w._replace(reason=reason, cause=cause) if w.run == RUN else w for w in job.waits]
    if s.shape_lines.of(job) is not None and (framework := s.find_framework(job.current)):
        s.demand_changed(framework)  # The job leaves the backlog.
