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
        match = _LOCAL.fullmatch(text)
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
