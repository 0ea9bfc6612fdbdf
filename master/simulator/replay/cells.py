"""Parse the cells of a trace row, in the formats that spreadsheets and schedulers write."""

from __future__ import annotations

import dataclasses
import math
import re
from collections.abc import Mapping
from typing import Final

from master.simulator.replay.dates import DateReader
from master.simulator.replay.trace import MAX_SECONDS, checked_seconds
from mesos_py.config.types import duration_s, megabytes
from mesos_py.errors import InvalidValue

_CLOCK_TIME: Final = re.compile(r"([0-9]{1,7}):([0-5][0-9]):([0-5][0-9](?:\.[0-9]+)?)")
# Slurm writes longer durations as 2-12:00:00.
_DAYS_AND_TIME: Final = re.compile(r"([0-9]{1,5})-([01][0-9]|2[0-3]):([0-5][0-9]):([0-5][0-9])")
_TWO_PART_TIME: Final = re.compile(r"[0-9]+:[0-9]{2}")
_THOUSANDS: Final = re.compile(r"[1-9][0-9]{0,2}([,'\u2019\s])[0-9]{3}(\1[0-9]{3})*(\.[0-9]+)?")
# Locales disagree on whether 3,600 is 3600 or 3.6.
_ONE_COMMA: Final = re.compile(r"[1-9][0-9]{0,2},[0-9]{3}")
_NUMBER: Final = re.compile(r"[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]+)?")
# In a file with decimal commas, 4.096 may have a thousands separator.
_GROUPED: Final = re.compile(r"[1-9][0-9]{0,2}(\.[0-9]{3})+(,[0-9]+)?")
_UNKNOWN: Final = re.compile(r"-|-1(\.0*)?|none|null|unknown|na[nt]?|#?n/a|\\n", re.IGNORECASE)
_NO_LIMIT: Final = frozenset({"unlimited", "infinite", "inf", "partition_limit", "invalid"})
_BOOLEANS: Final = {"0": False, "false": False, "no": False, "1": True, "true": True, "yes": True}


@dataclasses.dataclass
class Dialect:
    """How a file writes its values.

    Attributes:
        dated: Collects whether the file's times are dates or numbers.
        comma_note: Says how the first number like 3,600 was read, if the file has one.
    """

    decimal_comma: bool
    dates: DateReader
    factors: Mapping[str, float]
    dated: set[bool] = dataclasses.field(default_factory=set)
    comma_note: str = ""


class Cells:
    """The cells of one trace row, by job field.

    The parsing methods raise InvalidValue, which names the line and the field.
    """

    def __init__(self, where: str, cells: dict[str, str], dialect: Dialect) -> None:
        self.where = where
        self._cells = cells
        self._dialect = dialect

    def has(self, field: str) -> bool:
        """Return whether the file has a column for the field."""
        return field in self._cells

    def raw(self, field: str) -> str:
        return self._cells.get(field, "")

    def invalid(self, field: str, reason: str) -> InvalidValue:
        return InvalidValue(f"{self.where}: {field}", self.raw(field), reason)

    def text(self, field: str) -> str:
        """Return a cell's text, or "" if the cell is marked as unknown.

        A decimal comma is converted to a decimal point, and thousands separators are removed.
        """
        text = self.raw(field)
        if self._dialect.decimal_comma:
            if _GROUPED.fullmatch(text):
                raise self.invalid(field, "is ambiguous; remove the point or use a decimal comma")
            text = text.replace(",", ".")
        if not text or _UNKNOWN.fullmatch(text):
            return ""
        if grouped := _THOUSANDS.fullmatch(text):
            text = text.replace(grouped[1], "")
        if not self._dialect.comma_note and _ONE_COMMA.fullmatch(self.raw(field)):
            self._dialect.comma_note = f"read numbers such as {self.raw(field)} as {float(text):g}"
        is_plain = self._dialect.factors[field] == 1 or _NUMBER.fullmatch(text)
        if not is_plain and text.lower() not in _NO_LIMIT:
            raise self.invalid(field, "must be a plain number, because its column has a factor")
        return text

    def boolean(self, field: str, *, default: bool) -> bool:
        text = self.text(field).lower()
        if text and text not in _BOOLEANS:
            raise self.invalid(field, "must be true or false")
        return _BOOLEANS.get(text, default)

    def number(self, field: str, default: float) -> float:
        if not (text := self.text(field)):
            return default
        if not _NUMBER.fullmatch(text) or abs(float(text)) > 1e100:
            raise self.invalid(field, "must be a number, such as 2 or 0.5")
        factor = self._dialect.factors[field]
        return float(text) if factor == 1 else round(float(text) * factor, 6)

    def size(self, field: str) -> float:
        """Parse a memory or disk size, and return it in megabytes."""
        text = self.text(field)
        if not text or _NUMBER.fullmatch(text):
            return self.number(field, 0)
        try:
            return megabytes.read_field(field, text)
        except InvalidValue as error:
            raise self.invalid(field, error.reason) from None

    def duration(self, field: str) -> float | None:
        if not (text := self.text(field)):
            return None
        if (seconds := self._seconds(field, text)) is not None:
            return seconds
        if long := _DAYS_AND_TIME.fullmatch(text):
            return 86_400 * int(long[1]) + 3600 * int(long[2]) + 60 * int(long[3]) + int(long[4])
        if _TWO_PART_TIME.fullmatch(text):
            raise self.invalid(field, "may be hours or minutes; write it as H:MM:SS")
        try:
            seconds = duration_s.read(text)
        except ValueError:
            reason = "must be seconds, H:MM:SS or a duration such as 5m"
            reason += ", or empty for no limit" if field == "time_limit" else ""
            raise self.invalid(field, reason) from None
        return checked_seconds(f"{self.where}: {field}", seconds)

    def limit(self) -> float:
        if self.raw("time_limit").lower() in _NO_LIMIT:
            return math.inf
        # As in the Standard Workload Format, 0 means that no limit was set.
        return self.duration("time_limit") or math.inf

    def time(self, field: str) -> float | None:
        if not (text := self.text(field)):
            return None
        seconds = self._seconds(field, text)
        self._dialect.dated.add(seconds is None)
        if seconds is None:
            try:
                seconds = self._dialect.dates.seconds(self.raw(field))
            except ValueError as error:
                raise self.invalid(field, str(error)) from None
        if len(self._dialect.dated) > 1:
            raise self.invalid(field, "the file mixes dates and seconds")
        return seconds

    def _seconds(self, field: str, text: str) -> float | None:
        if clock := _CLOCK_TIME.fullmatch(text):
            return 3600 * int(clock[1]) + 60 * int(clock[2]) + float(clock[3])
        if not _NUMBER.fullmatch(text):
            return None
        if (seconds := self.number(field, 0)) > MAX_SECONDS:
            reason = f"is too large for seconds; for milliseconds, use --column {field}=NAME/1000"
            raise self.invalid(field, reason)
        return checked_seconds(f"{self.where}: {field}", seconds)
