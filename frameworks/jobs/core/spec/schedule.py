"""Cron and interval schedules, and the times at which they are due. Times are Unix seconds."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from itertools import islice, takewhile
from typing import Final
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from frameworks.common import job_fields
from mesos_py.config import fields
from mesos_py.config.types import duration_text
from mesos_py.errors import InvalidValue

_FIELDS: Final = ("cron", "every", "start", "count", "timezone", "overlap", "late")
_ALIASES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
}
# The maximum number of missed cron times to count in one call. The limit keeps the scheduler
# responsive after a long outage.
_MAX_CRON_STEPS: Final = 1000


@dataclass(frozen=True, slots=True)
class Cron:
    """A schedule that is defined by a cron expression."""

    expression: str
    zone: ZoneInfo

    def __str__(self) -> str:
        return f"{self.expression} ({self.zone})"

    def next_s(self, after_s: float, applied_s: float) -> float | None:
        """Return the first scheduled time after `after_s`, if there is one."""
        return next(self._times(after_s), None)

    def due(self, after_s: float, until_s: float, applied_s: float) -> tuple[int, float]:
        """Return the number of scheduled times in (`after_s`, `until_s`], and the last one counted.

        The range must contain a scheduled time. Counting stops at _MAX_CRON_STEPS.
        """
        due = takewhile(lambda each: each <= until_s, self._times(after_s))
        times = list(islice(due, _MAX_CRON_STEPS))
        return len(times), times[-1]

    def _times(self, after_s: float) -> Iterator[float]:
        for each in CronSim(self.expression, datetime.fromtimestamp(after_s, self.zone)):
            # Around a daylight saving change, a time can repeat or lie before `after_s`.
            if each.timestamp() > after_s:
                after_s = each.timestamp()
                yield after_s


@dataclass(frozen=True, slots=True)
class Interval:
    """A fixed-interval schedule. It uses whole seconds, so that rounding cannot repeat a run."""

    every_s: int
    start_s: int | None
    count: int | None

    def __str__(self) -> str:
        return f"every {duration_text(self.every_s)}"

    def next_s(self, after_s: float, applied_s: float) -> float | None:
        """Return the first scheduled time after `after_s`, or None if no runs are left.

        `applied_s` is the time at which the schedule was applied.
        """
        passed = self._passed(after_s, applied_s)
        return None if passed == self.count else self._time(passed, applied_s)

    def due(self, after_s: float, until_s: float, applied_s: float) -> tuple[int, float]:
        """Return the number of scheduled times in (`after_s`, `until_s`], and the last of them.

        The range must contain a scheduled time.
        """
        passed = self._passed(until_s, applied_s)
        return passed - self._passed(after_s, applied_s), self._time(passed - 1, applied_s)

    def _time(self, number: int, applied_s: float) -> int:
        first_s = int(applied_s) + self.every_s if self.start_s is None else self.start_s
        return first_s + number * self.every_s

    def _passed(self, at_s: float, applied_s: float) -> int:
        passed = max(0, (int(at_s) - self._time(0, applied_s)) // self.every_s + 1)
        return passed if self.count is None else min(passed, self.count)


@dataclass(frozen=True, slots=True)
class Schedule:
    """The `schedule` table."""

    times: Cron | Interval
    overlap: str
    late_s: float


def parse_schedule(value: object) -> Schedule:
    """Validate the `schedule` table."""
    given = fields.table("schedule", value, _FIELDS)
    if ("cron" in given) == ("every" in given):
        raise InvalidValue("schedule", value, "must have either cron or every")
    zone = _zone(given.get("timezone", "UTC"))
    overlap = given.get("overlap", "skip")
    return Schedule(
        _cron(given, zone) if "cron" in given else _interval(given, zone),
        fields.choice("schedule.overlap", overlap, "skip", "allow", "replace"),
        job_fields.duration("schedule.late", given.get("late", "1h"), 1),
    )


def _zone(value: object) -> ZoneInfo:
    name = fields.name("schedule.timezone", value)
    try:
        # Refuse "localtime", because the masters may be in different time zones.
        if name != "localtime":
            return ZoneInfo(name)
    except KeyError, ValueError, OSError, TypeError:
        pass
    raise InvalidValue("schedule.timezone", value, "must be a time zone such as Europe/Paris")


def _cron(given: dict[str, object], zone: ZoneInfo) -> Cron:
    fields.refuse(given, ("start", "count"), "applies only with every", "schedule.")
    text = fields.text("schedule.cron", given["cron"])
    words = _ALIASES.get(text.strip(), text).split()
    if text.lstrip().startswith("@") and len(words) != 5:
        reason = f'must be one of {", ".join(_ALIASES)}; for an interval, write every = "5m"'
        raise InvalidValue("schedule.cron", text, reason)
    if text.lstrip().startswith(("CRON_TZ=", "TZ=")):
        reason = "must not name a time zone; move the zone to schedule.timezone"
        raise InvalidValue("schedule.cron", text, reason)
    if len(words) != 5 or len(text) > 500:
        reason = "must have five fields (minute, hour, day, month, weekday) in 500 characters"
        reason += ", without seconds, a year or a command" * (len(words) > 5)
        reason += '; for example, "30 2 * * *" is every day at 02:30' * (len(words) < 5)
        raise InvalidValue("schedule.cron", text, reason)
    cron = Cron(" ".join(words), zone)
    try:
        if cron.next_s(1e9, 0) is None:
            raise InvalidValue("schedule.cron", text, "matches no date")
    except (CronSimError, ValueError) as error:
        raise InvalidValue("schedule.cron", text, str(error).lower()) from None
    return cron


def _interval(given: dict[str, object], zone: ZoneInfo) -> Interval:
    every_s = job_fields.duration("schedule.every", given["every"], 1)
    if not every_s.is_integer():
        raise InvalidValue("schedule.every", given["every"], "must be whole seconds")
    count = fields.integer("schedule.count", given["count"], 1, 10**9) if "count" in given else None
    if "start" not in given:
        fields.refuse(given, ("timezone",), "applies only with cron or start", "schedule.")
        return Interval(int(every_s), None, count)
    try:
        start = datetime.fromisoformat(fields.text("schedule.start", given["start"]))
    except ValueError:
        reason = "must be a time such as 2030-01-01T02:00:00"
        raise InvalidValue("schedule.start", given["start"], reason) from None
    if not 1970 <= start.year < 3000:
        raise InvalidValue("schedule.start", given["start"], "must be from 1970 to 2999")
    start_s = int(start.replace(tzinfo=start.tzinfo or zone).timestamp())
    return Interval(int(every_s), start_s, count)
