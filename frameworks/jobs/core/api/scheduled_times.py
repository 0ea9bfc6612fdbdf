"""Parse the scheduled time that a request gives to a manual run."""

from __future__ import annotations

from datetime import UTC, date, datetime, time, timedelta, tzinfo
from typing import Final

from frameworks.jobs.core.control import nights, parents
from frameworks.jobs.core.spec.schedule import Cron
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.state import State
from mesos_py.errors import InvalidValue

FIELD: Final = "scheduled_time"
_FORMS: Final = "must be a date such as 2030-01-31, or a time such as 2030-01-31T02:30:00Z"
_END_S: Final = datetime(3000, 1, 1, tzinfo=UTC).timestamp()


def parse(s: State, job: Job, given: object) -> float:
    """Convert a Unix time, an ISO 8601 time or a date to Unix time in whole seconds."""
    if isinstance(given, str):
        time_s = _parse_text(s, job, given)
    elif isinstance(given, int | float) and not isinstance(given, bool):
        time_s = given
    else:
        raise InvalidValue(FIELD, given, _FORMS)
    if not 0 < time_s < _END_S:
        raise InvalidValue(FIELD, given, "must be from 1970 to 2999")
    return float(int(time_s))


def _parse_text(s: State, job: Job, given: str) -> float:
    sources = sorted(parents.sources(s, job, job), key=lambda each: each.name)
    scheduled = [each for each in sources if each.spec.schedule]
    # Accept the " UTC" suffix, so that times can be copied from `job status`.
    text = given.strip().replace(" UTC", "Z")
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise InvalidValue(FIELD, given, _FORMS) from None
    if not 1970 <= moment.year < 3000:
        raise InvalidValue(FIELD, given, "must be from 1970 to 2999")
    if scheduled and len(text) <= len("2030-01-31"):
        return max(_time_on(each, moment.date(), given) for each in scheduled)
    zone = moment.tzinfo or (_zone_of(scheduled[0]) if scheduled else UTC)
    return moment.replace(tzinfo=zone).timestamp()


def _zone_of(job: Job) -> tzinfo:
    times = job.spec.schedule and job.spec.schedule.times
    return times.zone if isinstance(times, Cron) else UTC


def _time_on(job: Job, day: date, given: str) -> float:
    """Return the job's scheduled time on a day. Raises InvalidValue unless there is exactly one."""
    days = day, day + timedelta(days=1)
    start_s, end_s = (datetime.combine(each, time(), _zone_of(job)).timestamp() for each in days)
    last_s = nights.last_time_s(job, end_s - 1)
    if last_s is None or last_s < start_s:
        amount = "no time"
    elif (nights.last_time_s(job, last_s - 1) or -1) >= start_s:
        amount = "several times"
    else:
        return last_s
    reason = f"the schedule of job {job.name!r} has {amount} on that date; add the time of day"
    raise InvalidValue(FIELD, given, reason)
