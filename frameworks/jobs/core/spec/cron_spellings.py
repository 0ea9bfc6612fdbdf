"""Normalize the variants of cron expressions and time zone names for storage."""

from __future__ import annotations

import contextlib
import re
import zoneinfo
from functools import cache
from typing import Final, NamedTuple


class CronField(NamedTuple):
    """One of the five fields of a cron expression.

    `names` are aliases for `low`, `low + 1`, etc.
    """

    unit: str
    low: int
    high: int
    names: tuple[str, ...] = ()


_MONTHS: Final = (
    *("JANUARY", "FEBRUARY", "MARCH", "APRIL", "MAY", "JUNE", "JULY", "AUGUST", "SEPTEMBER"),
    *("OCTOBER", "NOVEMBER", "DECEMBER"),
)
_WEEKDAYS: Final = ("SUNDAY", "MONDAY", "TUESDAY", "WEDNESDAY", "THURSDAY", "FRIDAY", "SATURDAY")
CRON_FIELDS: Final = (
    CronField("minute", 0, 59),
    CronField("hour", 0, 23),
    CronField("day", 1, 31),
    CronField("month", 1, 12, _MONTHS),
    CronField("weekday", 0, 6, _WEEKDAYS),
)
_ALIASES: Final = {"@midnight": "@daily", "@annually": "@yearly"}


def cron(value: object) -> object:
    """Normalize cron syntax such as `@midnight`, `?`, `Monday` and the wrapping range `SAT-SUN`."""
    if not isinstance(value, str):
        return value
    if (alias := value.strip().lower()).startswith("@"):
        return _ALIASES.get(alias, alias)
    if len(words := value.split()) != len(CRON_FIELDS):
        return value
    clean = [
        ",".join(_term(field, term) for term in word.split(","))
        for field, word in zip(CRON_FIELDS, words, strict=True)
    ]
    return value if clean == words else " ".join(clean)


def _term(field: CronField, term: str) -> str:
    if term == "?" and field.unit in ("day", "weekday"):
        return "*"
    term = re.sub("[A-Za-z]{4,}", lambda found: _short_name(field, found[0]), term)
    bounds, slash, step = term.partition("/")
    start, _, end = bounds.partition("-")
    first, last = _number(field, start), _number(field, end)
    if first is None or last is None or first <= last:
        return term
    if slash and not re.fullmatch("[1-9][0-9]?", step):
        return term
    values = [*range(first, field.high + 1), *range(field.low, last + 1)][:: int(step or 1)]
    if start.isalpha():
        return ",".join(field.names[each - field.low][:3] for each in values)
    return ",".join(map(str, values))


def _short_name(field: CronField, word: str) -> str:
    return word[:3].upper() if any(n.startswith(word.upper()) for n in field.names) else word


def _number(field: CronField, word: str) -> int | None:
    if word.upper() in (short := [name[:3] for name in field.names]):
        return field.low + short.index(word.upper())
    if not re.fullmatch("[0-9]{1,2}", word):
        return None
    # Sunday is both 0 and 7.
    high = field.high + (field.unit == "weekday")
    return int(word) if field.low <= int(word) <= high else None


def time_zone(value: object) -> object:
    """Normalize a time zone name, such as "america/new york" to "America/New_York"."""
    if not isinstance(value, str):
        return value
    # Try the exact name first, because listing all zones reads hundreds of files.
    with contextlib.suppress(KeyError, ValueError, OSError, TypeError):
        return zoneinfo.ZoneInfo(value).key
    key = value.strip().lower().replace(" ", "_")
    return "UTC" if key in ("utc", "z") else _zones().get(key, value)


@cache
def _zones() -> dict[str, str]:
    return {name.lower(): name for name in zoneinfo.available_timezones()}
