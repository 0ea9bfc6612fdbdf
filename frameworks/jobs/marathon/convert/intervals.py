"""Convert Chronos's ISO 8601 repeating intervals to schedules."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo

from frameworks.jobs.core.spec import cron_spellings
from frameworks.jobs.core.spec.schedule import parse_schedule
from frameworks.jobs.marathon.convert.report import Report
from frameworks.jobs.marathon.convert.schema import Json, compact, text
from mesos_py.config.types import duration_text
from mesos_py.errors import InvalidValue

_DAY_S: Final = 86400
_WEEK_S: Final = 7 * _DAY_S
_INTERVAL: Final = re.compile(r"R([0-9]{0,9})/([^/]*)/(P[^/]*)")
_PERIOD: Final = re.compile(
    r"P(?:#Y)?(?:#M)?(?:#W)?(?:#D)?(?:T(?:#H)?(?:#M)?(?:#(?:\.0+)?S)?)?".replace(
        "#", "([0-9]{1,9})"
    )
)
# Abbreviations that Java knows and the time zone database does not.
_JAVA_ZONES: Final = {
    "CST": "America/Chicago",
    "IST": "Asia/Kolkata",
    "JST": "Asia/Tokyo",
    "PST": "America/Los_Angeles",
}


class Interval(NamedTuple):
    """An ISO 8601 repeating interval.

    `in_days` is true if Chronos counts the period in calendar days, whose length changes with
    daylight saving time.
    """

    runs: int | None
    start: datetime | None
    every_s: int
    in_days: bool


def period_s(where: str, value: object, report: Report) -> int:
    """Read a duration such as PT30M."""
    match = _PERIOD.fullmatch(text(where, value, report).upper())
    if not match or not any(match.groups()):
        raise InvalidValue(
            where, value, "must be an ISO 8601 duration in whole seconds, like PT30M"
        )
    years, months, weeks, days, hours, minutes, seconds = map(int, match.groups("0"))
    if years or months:
        reason = "months and years have no fixed length; use schedule.cron in the job file"
        raise InvalidValue(where, value, reason)
    return weeks * _WEEK_S + days * _DAY_S + hours * 3600 + minutes * 60 + seconds


def interval(where: str, value: object, report: Report) -> Interval:
    """Read R[COUNT]/[START]/PERIOD."""
    if not (match := _INTERVAL.fullmatch(text(where, value, report).strip())):
        raise InvalidValue(where, value, "must be an interval such as R/2030-01-01T02:00:00Z/P1D")
    runs, period = int(match[1]) if match[1] else None, match[3]
    # Add leading zeros, which Chronos does not require but `fromisoformat` does.
    padded = re.sub(r"(?<=[-T:])[0-9](?![0-9])", r"0\g<0>", match[2])
    try:
        start = datetime.fromisoformat(padded).replace(microsecond=0) if padded else None
    except ValueError:
        raise InvalidValue(where, value, "must start at a time like 2030-01-01T02:00:00Z") from None
    if runs in (0, 1):
        # With at most one run, the period is unused, so accept any period, even years.
        return Interval(runs, start, _DAY_S, False)
    if not (every_s := period_s(where, period, report)):
        raise InvalidValue(where, value, "must have a period of at least 1 s")
    return Interval(runs, start, every_s, bool(re.search("[1-9]0*[WD]", period)))


def time_zone(where: str, value: object, report: Report) -> str:
    """Convert a Java time zone name to an IANA time zone name."""
    name = text(where, value, report)
    if offset := re.fullmatch(r"GMT([-+][0-9]{1,2})(:?00)?", name):
        # IANA names invert the sign: GMT+2 is Etc/GMT-2.
        name = f"Etc/GMT{-int(offset[1]):+d}"
    name = str(cron_spellings.time_zone(_JAVA_ZONES.get(name, name)))
    try:
        parse_schedule({"cron": "@daily", "timezone": name})
    except InvalidValue as error:
        raise InvalidValue(where, value, error.reason) from None
    return name


def times(given: Interval, zone: str | None, now_s: float, report: Report) -> Json:
    """Return the fields of the job's `schedule` that say when it runs."""
    schedule = compact({"every": duration_text(given.every_s), "count": given.runs})
    if (start := given.start) is None:
        report.warn(
            "schedule", "has no start: the first run is one period after apply, not at once"
        )
        return schedule
    if zone is None and start.tzinfo is None:
        report.warn("schedule", "has no time zone; assuming that Chronos ran in UTC")
    # In Chronos, the job's time zone overrides the UTC offset in the start time.
    start = start.replace(tzinfo=ZoneInfo(zone) if zone else start.tzinfo or UTC)
    if given.runs and start.timestamp() < now_s:
        left = given.runs - 1 - int((now_s - start.timestamp()) // given.every_s)
        report.warn("schedule", f"starts in the past; {max(0, left)} of {given.runs} runs remain")
    if zone is None:
        return schedule | {"start": start.isoformat()}
    if given.in_days and _has_daylight_saving(zone, now_s):
        if cron := _cron(given, start, now_s):
            if start.second:
                report.warn("schedule", "becomes cron, which runs at the start of the minute")
            return {"cron": cron, "timezone": zone}
        report.warn("schedule", "a day becomes 24 h, so daylight saving shifts the local time")
    return schedule | {"start": start.replace(tzinfo=None).isoformat(), "timezone": zone}


def _has_daylight_saving(zone: str, now_s: float) -> bool:
    year = (now_s + week * _WEEK_S for week in range(0, 52, 4))
    return len({datetime.fromtimestamp(each, ZoneInfo(zone)).utcoffset() for each in year}) > 1


def _cron(given: Interval, start: datetime, now_s: float) -> str | None:
    weekday = {_DAY_S: "*", _WEEK_S: str(start.isoweekday() % 7)}.get(given.every_s)
    # A cron expression cannot limit the number of runs or have a future start date.
    if weekday is None or given.runs or start.timestamp() - given.every_s > now_s:
        return None
    return f"{start.minute} {start.hour} * * {weekday}"
