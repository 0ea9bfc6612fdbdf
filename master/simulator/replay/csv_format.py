"""Read a CSV trace, including the dialects that spreadsheets write."""

from __future__ import annotations

import csv
import difflib
import io
import math
import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from master.simulator.replay.dates import DateReader
from master.simulator.replay.trace import (
    MAX_COUNT,
    Trace,
    TraceJob,
    checked_resources,
    checked_seconds,
)
from mesos_py.base.ids import check_role
from mesos_py.config.types import duration_s, megabytes
from mesos_py.errors import InvalidValue

REQUIRED: Final = ("submit", "duration", "cpus")
COLUMNS: Final = (*REQUIRED, "mem", "disk", "gpus", "role", "count", "gang", "start", "time_limit")
_CLOCK_TIME: Final = re.compile(r"([0-9]{1,7}):([0-5][0-9]):([0-5][0-9](?:\.[0-9]+)?)")
# Slurm writes longer durations as 2-12:00:00.
_DAYS_AND_TIME: Final = re.compile(r"([0-9]{1,5})-([01][0-9]|2[0-3]):([0-5][0-9]):([0-5][0-9])")
_TWO_PART_TIME: Final = re.compile(r"[0-9]+:[0-9]{2}")
_THOUSANDS: Final = re.compile(r"[1-9][0-9]{0,2}([,'\s][0-9]{3})+([.,][0-9]+)?")
_NO_LIMIT: Final = frozenset({"", "-1", "unlimited", "infinite", "inf", "none"})
_NUMBER: Final = re.compile(r"[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]+)?")
# In a file with decimal commas, 4.096 may have a thousands separator.
_GROUPED: Final = re.compile(r"[1-9][0-9]{0,2}(\.[0-9]{3})+(,[0-9]+)?")
# The years 2000 to 2050 in the day numbers that spreadsheets store.
_SERIAL_DAYS: Final = (36_526, 55_153)
_BOOLEANS: Final = {"": False, "0": False, "false": False, "no": False}
_BOOLEANS.update({"1": True, "true": True, "yes": True})


def read_csv(name: str, text: str) -> Trace:
    """Read one job per row. Raises InvalidValue naming the line and column."""
    delimiter, skipped = _find_delimiter(text)
    rows = ((where, cells) for where, cells in _rows(name, text, delimiter, skipped) if any(cells))
    trace = Trace()
    where, header = next(rows, (f"{name} line 1", []))
    columns = _check_header(where, header, trace)
    records = []
    for where, cells in rows:
        if any(cells[len(columns) :]):
            reason = f"has {len(cells)} fields, but the header has {len(columns)}"
            raise InvalidValue(where, delimiter.join(cells), reason)
        records.append((where, dict(zip(columns, cells, strict=False))))
    dates = DateReader(cells.get(key, "") for _, cells in records for key in ("submit", "start"))
    dialect = _Dialect(delimiter == ";", dates)
    trace.jobs = [_Row(where, cells, dialect).job(trace.notes) for where, cells in records]
    times = [job.submit_s for job in trace.jobs]
    if all(_SERIAL_DAYS[0] < each < _SERIAL_DAYS[1] for each in times) and any(
        t % 1 for t in times
    ):
        trace.notes[
            "read submit as seconds; if it holds spreadsheet dates, format them as dates"
        ] = 0
    return trace


def _find_delimiter(text: str) -> tuple[str, int]:
    """Return the delimiter and the number of lines to skip. Excel may name it in the first line."""
    named = re.match(r'"?sep=([,;\t|])"?\n', text, re.IGNORECASE)
    if named:
        return named[1], 1
    header = text.lstrip().partition("\n")[0]
    return max(",;\t", key=header.count), 0


def _rows(name: str, text: str, delimiter: str, skipped: int) -> Iterator[tuple[str, list[str]]]:
    lines = io.StringIO(text.split("\n", skipped)[-1])
    reader = csv.reader(lines, delimiter=delimiter, skipinitialspace=True, strict=True)
    while True:
        where = f"{name} line {reader.line_num + skipped + 1}"
        try:
            cells = next(reader, None)
        except csv.Error as error:
            raise InvalidValue(where, "", f"invalid CSV: {error}") from None
        if cells is None:
            return
        yield where, [cell.strip() for cell in cells]


def _check_header(where: str, header: list[str], trace: Trace) -> list[str]:
    columns = [re.sub(r"^time[\s-]*limit", "time_limit", cell.lower()) for cell in header]
    for cell, column in zip(header, columns, strict=True):
        if column in COLUMNS and columns.count(column) > 1:
            raise InvalidValue(where, column, "is in the header twice")
        if column and column not in COLUMNS:
            absent = [each for each in COLUMNS if each not in columns]
            near = [each for each in absent if column.startswith(each)]
            if near := near or difflib.get_close_matches(column, absent, n=1, cutoff=0.8):
                raise InvalidValue(where, cell, f"is not a column; did you mean {near[0]}?")
            trace.notes[f"ignored the column {column!r}"] = 0
    if missing := [column for column in REQUIRED if column not in columns]:
        reason = f"lacks the column {missing[0]}; known columns: {', '.join(COLUMNS)}"
        raise InvalidValue(where, ",".join(header), reason)
    return columns


@dataclass
class _Dialect:
    """How a file writes its values. `dated` collects whether its times are dates or numbers."""

    decimal_comma: bool
    dates: DateReader
    dated: set[bool] = field(default_factory=set)


class _Row:
    """The cells of one row."""

    def __init__(self, where: str, cells: dict[str, str], dialect: _Dialect) -> None:
        self._where = where
        self._cells = cells
        self._dialect = dialect

    def job(self, notes: Counter[str]) -> TraceJob:
        for column in REQUIRED:
            if not self._text(column):
                raise self._invalid(column, "must not be empty")
        amounts = {name: self._number(name, 0) for name in ("cpus", "gpus")}
        amounts |= {name: self._size(name) for name in ("mem", "disk")}
        each = checked_resources(self._where, amounts)
        if not each:
            raise self._invalid("cpus", "the job must need some resources")
        count = self._number("count", 1)
        if not 1 <= count <= MAX_COUNT or count % 1:
            raise self._invalid("count", f"must be an integer from 1 to {MAX_COUNT}")
        gang = _BOOLEANS.get(self._text("gang").lower())
        if gang is None:
            raise self._invalid("gang", "must be true or false")
        submit_s = self._time("submit")
        wait_s = self._time("start") - submit_s if self._text("start") else None
        if wait_s is not None and wait_s < 0:
            raise self._invalid("start", "is before the submit time")
        role = check_role(f"{self._where}: role", self._cells.get("role") or "*")
        run_s = self._duration("duration")
        if (limit_s := self._limit()) < run_s:
            # Many of these suggest limits in minutes or hours.
            notes["jobs whose time_limit was shorter than their duration and was raised to it"] += 1
            limit_s = run_s
        return TraceJob(self._where, role, submit_s, run_s, each, int(count), gang, wait_s, limit_s)

    def _text(self, column: str) -> str:
        text = self._cells.get(column, "")
        if not self._dialect.decimal_comma:
            return text
        if _GROUPED.fullmatch(text):
            raise self._invalid(column, "is ambiguous; remove the point or use a decimal comma")
        return text.replace(",", ".")

    def _invalid(self, column: str, reason: str) -> InvalidValue:
        return InvalidValue(f"{self._where}: {column}", self._cells.get(column, ""), reason)

    def _number(self, column: str, default: float) -> float:
        text = self._text(column)
        if text and not _NUMBER.fullmatch(text):
            raise self._invalid(column, "must be a number, such as 2 or 0.5")
        return float(text) if text else default

    def _size(self, column: str) -> float:
        text = self._text(column)
        if not text or _NUMBER.fullmatch(text):
            return self._number(column, 0)
        try:
            return megabytes.read_field(column, text)
        except InvalidValue as error:
            raise self._invalid(column, error.reason) from None

    def _seconds(self, column: str) -> float | None:
        text = self._text(column)
        if clock := _CLOCK_TIME.fullmatch(text):
            return 3600 * int(clock[1]) + 60 * int(clock[2]) + float(clock[3])
        if _NUMBER.fullmatch(text):
            return checked_seconds(f"{self._where}: {column}", float(text))
        return None

    def _duration(self, column: str) -> float:
        seconds = self._seconds(column)
        if seconds is not None:
            return seconds
        text = self._text(column)
        if long := _DAYS_AND_TIME.fullmatch(text):
            return 86_400 * int(long[1]) + 3600 * int(long[2]) + 60 * int(long[3]) + int(long[4])
        if _TWO_PART_TIME.fullmatch(text):
            raise self._invalid(column, "may be hours or minutes; write it as H:MM:SS")
        if _THOUSANDS.fullmatch(text):
            raise self._invalid(column, "must be written without a thousands separator")
        try:
            seconds = duration_s.read(text)
        except ValueError:
            reason = "must be seconds, H:MM:SS or a duration such as 5m"
            reason += ", or empty for no limit" if column == "time_limit" else ""
            raise self._invalid(column, reason) from None
        return checked_seconds(f"{self._where}: {column}", seconds)

    def _limit(self) -> float:
        if self._text("time_limit").lower() in _NO_LIMIT:
            return math.inf
        # As in the Standard Workload Format, 0 means that no limit was set.
        return self._duration("time_limit") or math.inf

    def _time(self, column: str) -> float:
        seconds = self._seconds(column)
        self._dialect.dated.add(seconds is None)
        if seconds is None:
            try:
                seconds = self._dialect.dates.seconds(self._cells[column])
            except ValueError as error:
                raise self._invalid(column, str(error)) from None
        if len(self._dialect.dated) > 1:
            raise self._invalid(column, "the file mixes dates and seconds")
        return seconds
