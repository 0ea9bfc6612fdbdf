"""The query and the rows of a usage report, which `mesos-py usage` and the console share."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from datetime import date, datetime, time, timedelta, tzinfo
from itertools import islice, takewhile
from typing import Any, Final, NamedTuple

from mesos_py.cli.history import moment
from mesos_py.errors import InvalidValue
from mesos_py.model.history_records import MAX_PERIODS
from mesos_py.v1 import history_pb2

PERIODS: Final = ("day", "week", "month")
DEFAULT_SINCE: Final = "30d"
PAST: Final = {"past_cpus": "cpus", "past_mem_mb": "mem", "past_gpus": "gpus"}
# The keys of a row after its name, in the order of the CSV columns. Add new keys at the end.
KEYS: Final = (
    *("tasks", "cpu_hours", "mem_gb_hours", "gpu_hours", "complete"),
    *("preempted_tasks", "lost_cpu_hours", "lost_mem_gb_hours", "lost_gpu_hours"),
    *("paused_hours", "paused_cpu_hours", *PAST),
    *("measured_gpu_hours", "busy_gpu_hours", "outside_gpu_hours"),
    *("idle_gpu_hours", "unmeasured_gpu_hours"),
)


class Given(NamedTuple):
    """The text of an option or field, and its name in errors."""

    name: str
    text: str | None


def query_of(
    by: str, since: Given, until: Given, per: Given, now_s: float, zone: tzinfo | None = None
) -> history_pb2.UsageQuery:
    """Build the query for a window. Dates are in `zone`, or else local. Raises InvalidValue."""
    since_s = moment(since.name, since.text or "", now_s, zone)
    until_s = None if until.text is None else moment(until.name, until.text, now_s, zone)
    end_s = min(now_s, math.inf if until_s is None else until_s)
    if since_s >= end_s:
        raise InvalidValue(since.name, since.text, f"must be in the past, and before {until.name}")
    query = history_pb2.UsageQuery(by=by, since=since_s, until=until_s)
    if per.text:
        midnights = (datetime.combine(day, time(), zone) for day in _days(since_s, per.text, zone))
        starts = takewhile(lambda each: each < end_s, map(datetime.timestamp, midnights))
        # Only the first start is not after `since_s`. The window cuts that period short.
        query.period_starts.extend([since_s, *islice(starts, 1, MAX_PERIODS + 1)])
        if len(query.period_starts) > MAX_PERIODS:
            reason = f"splits the window into more than {MAX_PERIODS} periods"
            raise InvalidValue(per.name, per.text, reason)
    return query


def _days(time_s: float, per: str, zone: tzinfo | None) -> Iterator[date]:
    """Yield the first day of the period that contains `time_s`, and of each later period."""
    day = datetime.fromtimestamp(time_s, zone).date()
    day -= timedelta(days={"day": 0, "week": day.weekday(), "month": day.day - 1}[per])
    while True:
        yield day
        day += timedelta(days={"day": 1, "week": 7, "month": 31}[per])
        if per == "month":
            day = day.replace(day=1)


def period_name(period: history_pb2.Usage.Period, per: str, zone: tzinfo | None = None) -> str:
    """Name a period by its first day, even if the window begins later."""
    return next(_days(period.since, per, zone)).isoformat()


def rows_of(
    report: history_pb2.Usage, rows: Iterable[history_pb2.Usage.Row], by: str
) -> list[dict[str, Any]]:
    """Convert the `rows` of a report, or of one of its periods, to the documented keys."""
    past = {
        row.name: {each.name: each.scalar.value for each in row.past_usage} for row in report.rows
    }
    has_past = report.HasField("usage_half_life_seconds")
    found = []
    for row in rows:
        measured, busy = row.measured_gpu_hours, row.busy_gpu_hours
        derived: dict[str, Any] = {
            # Repeat `complete` in each row, so that a saved report shows whether data is missing.
            "complete": not report.coverage.gaps,
            **{key: past[row.name].get(n, 0.0) if has_past else None for key, n in PAST.items()},
            "idle_gpu_hours": max(0.0, measured - busy),
            "unmeasured_gpu_hours": max(0.0, row.gpu_hours - measured),
        }
        # Time that was not measured is neither busy nor idle, and must not look like zero.
        if not row.HasField("measured_gpu_hours"):
            derived |= dict.fromkeys(("measured_gpu_hours", "busy_gpu_hours", "idle_gpu_hours"))
        values = {key: derived[key] if key in derived else getattr(row, key) for key in KEYS}
        rounded = {key: round(v, 9) if isinstance(v, float) else v for key, v in values.items()}
        found.append({by: row.name, **rounded})
    return found
