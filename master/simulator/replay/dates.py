"""Parse the dates of a CSV trace, which spreadsheets rewrite in the user's locale."""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Final

_LOCAL: Final = re.compile(
    r"([0-9]{1,4})([./])([0-9]{1,2})\2([0-9]{1,4})"
    r"(?:,? +([0-9]{1,2}):([0-9]{2})(?::([0-9]{2}))?(?: *([AP])M)?)?",
    re.IGNORECASE,
)
_MONTHS: Final = (
    *("january", "february", "march", "april", "may", "june"),
    *("july", "august", "september", "october", "november", "december"),
)
# 4 Mar 2025, 04-Mar-25 or Tuesday, March 4th, 2025.
_WEEKDAY: Final = r"(?:(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*,? +)?"
_DAY: Final = r"(?P<day>[0-9]{1,2})(?:st|nd|rd|th|\.)?"
_MONTH: Final = r"(?P<month>[a-z]{3,9})\.?"
_YEAR: Final = r"(?P<year>[0-9]{4}|[0-9]{2})(?![0-9:])"
_WITH_MONTH_NAME: Final = (
    re.compile(f"{_WEEKDAY}{_DAY}[ /-]{_MONTH},?[ /-]{_YEAR}", re.IGNORECASE),
    re.compile(f"{_WEEKDAY}{_MONTH} +{_DAY},? {_YEAR}", re.IGNORECASE),
)
_EXPECTED: Final = "must be seconds or a date such as 2025-03-01 14:30:00"


class DateReader:
    """A parser for the dates of one file, which together decide whether 1/2/2025 is in January."""

    def __init__(self, texts: Iterable[str]) -> None:
        matches = (_LOCAL.fullmatch(text) for text in texts)
        days = {(int(m[1]), int(m[3])) for m in matches if m and m[2] == "/" and len(m[1]) < 4}
        self._day_first = any(first > 12 for first, _ in days)
        # Within a single day, the order changes no interval.
        self._ambiguous = len(days) > 1 and max(map(max, days)) <= 12

    def seconds(self, text: str) -> float:
        """Return the Unix time. Raises ValueError with the reason."""
        match = _LOCAL.fullmatch(_with_month_number(text))
        if match and match[2] == "/" and len(match[1]) < 4 and self._ambiguous:
            raise ValueError("may have the day or the month first; save dates as 2025-03-01")
        try:
            moment = self._local(match) if match else datetime.fromisoformat(text)
        except ValueError:
            raise ValueError(_EXPECTED) from None
        return (moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp()

    def _local(self, match: re.Match[str]) -> datetime:
        first, second, third, hour, minute, seconds = (
            int(match[group] or 0) for group in (1, 3, 4, 5, 6, 7)
        )
        if len(match[1]) == 4:
            year, month, day = first, second, third
        else:
            year = third + 2000 if third < 100 else third
            day, month = (first, second) if match[2] == "." or self._day_first else (second, first)
        if match[8]:
            hour = hour % 12 + (12 if match[8].upper() == "P" else 0)
        return datetime(year, month, day, hour, minute, seconds, tzinfo=UTC)


def _with_month_number(text: str) -> str:
    """Rewrite an English date such as "4 Mar 2025 9:00" as "4.3.2025 9:00"."""
    for pattern in _WITH_MONTH_NAME:
        if match := pattern.match(text):
            for number, name in enumerate(_MONTHS, start=1):
                if name.startswith(match["month"].lower()):
                    return f"{match['day']}.{number}.{match['year']}{text[match.end() :]}"
    return text
