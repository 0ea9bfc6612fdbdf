"""Conversion of a table's rows to jobs."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final

from master.simulator.replay.cells import Cells, Dialect
from master.simulator.replay.columns import AMOUNTS, COUNTS, TIMES, Source
from master.simulator.replay.dates import DateReader
from master.simulator.replay.delimited import Table
from master.simulator.replay.trace import MAX_COUNT, RACK, Trace, TraceJob, checked_resources
from mesos_py.base.ids import check_role
from mesos_py.resources.vector import MILLI

NEVER_STARTED: Final = "jobs that never started"
# The years 2000 to 2050 in the day numbers that spreadsheets store.
_SERIAL_DAYS: Final = (36_526, 55_153)


class Skipped(Exception):
    """A well-formed row that cannot be replayed.

    The message is the category under which the row is counted, such as "jobs with no or unknown
    resources".
    """


class JobRow(Cells):
    """A row that describes a job."""

    def job(self, notes: Counter[str]) -> TraceJob:
        """Return the job. Raises Skipped, or InvalidValue for a malformed value."""
        submit_s, wait_s, run_s = self._times()
        amounts, count = self.amounts(), self.count()
        is_split, kind = self.is_split(), self._kind(notes)
        if kind == "gang" and not any(map(self.has, COUNTS)) and amounts["cpus"] > 1:
            is_split, count = True, self.checked_count("cpus", amounts["cpus"])
        if is_split:
            amounts = {name: amount / count for name, amount in amounts.items()}
            # Round down, so that jobs that shared a node in the trace still fit on one agent.
            amounts = {name: int(round(a * MILLI, 6)) / MILLI for name, a in amounts.items()}
        if amounts["gpus"] > 0 and amounts["gpus"] % 1 > 0:
            notes["jobs whose GPUs per task were rounded up to a whole number"] += 1
            amounts["gpus"] = math.ceil(amounts["gpus"])
        each = checked_resources(self.where, amounts)
        is_unknown = not (amounts["cpus"] or amounts["gpus"] or self.text("cpus"))
        if is_unknown or not each or not count:
            raise Skipped("jobs with no or unknown resources")
        self._check_unknown(amounts, notes)
        if wait_s is not None and wait_s < 0:
            # A negative wait is possible, because local times repeat when daylight saving time
            # ends.
            notes["jobs that started before their submission, so their wait is unknown"] += 1
            wait_s = None
        if (limit_s := self.limit()) < run_s:
            # If many jobs get this note, the file probably gives time limits in minutes or hours.
            notes["jobs whose time_limit was shorter than their duration and was raised to it"] += 1
            limit_s = run_s
        role = check_role(f"{self.where}: role", "_".join(self.raw("role").split()) or "*")
        gang = self.boolean("gang", default=kind == "gang" if kind else is_split and count > 1)
        if gang and kind == "service":
            raise self.invalid("gang", "must be false for a service")
        job = role, submit_s, run_s, each, count, gang, wait_s, limit_s
        names, is_service = (self.raw("user"), self.raw("job")), kind == "service"
        wishes = self._pausable(is_service=is_service), self._same_rack(is_gang=gang)
        if (interactive := self.boolean("interactive", default=False)) and is_service:
            raise self.invalid("interactive", "must be false for a service")
        return TraceJob(self.where, *job, *names, is_service, *wishes, interactive)

    def _check_unknown(self, amounts: Mapping[str, float], notes: Counter[str]) -> None:
        """Refuse or count the unknown amounts of a job, which would otherwise pass for 0."""
        unknown = [f for f in AMOUNTS if self.has(f) and not amounts[f] and not self.text(f)]
        if "cpus" in unknown:
            # CPUs decide most waits, and skipping the row would drop the load on the GPUs.
            reason = "is unknown, but the job has GPUs; write its CPUs or 0, or remove the row"
            raise self.invalid("cpus", reason)
        for field in unknown:
            notes[f"jobs with an unknown value of {field}, which was taken as 0"] += 1

    def _pausable(self, *, is_service: bool) -> bool | None:
        if not self.text("pausable"):
            return None
        pausable = self.boolean("pausable", default=False)
        if pausable and is_service:
            raise self.invalid("pausable", "must be false for a service")
        return None if is_service else pausable

    def _same_rack(self, *, is_gang: bool) -> bool:
        if (attribute := self.text("same").lower()) not in ("", RACK):
            raise self.invalid("same", f"must be {RACK} or empty")
        if attribute and not is_gang:
            raise self.invalid("same", "applies only to a gang")
        return bool(attribute)

    def _kind(self, notes: Counter[str]) -> str:
        """Return "task", "gang", "service", or "" if the row does not say."""
        if (kind := self.raw("kind").lower()) in ("", "task", "gang", "service"):
            return kind
        # Ignore unknown values, because other tools use a "kind" column for other purposes.
        notes["rows whose ignored kind is none of task, gang and service"] += 1
        return ""

    def is_split(self) -> bool:
        """Return whether the row's resources are totals to divide equally among the job's tasks."""
        return self.has("nodes") or self.has("processors")

    def amounts(self) -> dict[str, float]:
        cpus = self.number("processors" if self.has("processors") else "cpus", 0)
        sizes = {name: self.size(name) for name in ("mem", "disk")}
        return {"cpus": cpus, "gpus": self.number("gpus", 0), **sizes}

    def count(self) -> int:
        field = next(filter(self.has, COUNTS), "count")
        return self.checked_count(field, self.number(field, 1))

    def checked_count(self, field: str, count: float) -> int:
        if not 0 <= count <= MAX_COUNT or count % 1:
            raise self.invalid(field, f"must be an integer from 0 to {MAX_COUNT}")
        return max(int(count), 1) if self.is_split() else int(count)

    def _times(self) -> tuple[float, float | None, float]:
        """Return the submit time, the recorded wait and the duration."""
        submit_s, start_s, end_s = map(self.time, TIMES)
        run_s = self.duration("duration")
        if self.has("start") and start_s is None and not run_s:
            raise Skipped(NEVER_STARTED)
        if not self.has("submit"):
            submit_s, start_s = start_s, None
        if submit_s is None:
            raise Skipped("rows without a submit time")
        if end_s is not None:
            run_s = end_s - (submit_s if start_s is None else start_s)
        if run_s is None:
            raise Skipped("jobs without a duration or end time")
        if run_s < 0:
            raise Skipped("jobs that ended before they started")
        return submit_s, None if start_s is None else start_s - submit_s, run_s


def add_jobs(
    trace: Trace,
    table: Table,
    sources: Mapping[str, Source],
    rows: Iterable[tuple[str, list[str]]],
    kind: type[JobRow] = JobRow,
) -> None:
    """Add the rows' jobs to a trace, and count the rows that are skipped."""
    records = [
        (where, {f: "".join(cells[s.position : s.position + 1]) for f, s in sources.items()})
        for where, cells in rows
    ]
    dates = DateReader(cells.get(field, "") for _, cells in records for field in TIMES)
    factors = {field: source.factor for field, source in sources.items()}
    dialect, notes = Dialect(table.delimiter == ";", dates, factors), trace.notes
    for where, cells in records:
        try:
            trace.jobs.append(kind(where, cells, dialect).job(notes))
        except Skipped as reason:
            notes[f"skipped {reason}"] += 1
    if dialect.comma_note:
        notes[dialect.comma_note] = 0
    if "submit" not in sources:
        notes["there is no submit column, so jobs are submitted at their start"] = 0
    elif "end" in sources and "start" not in sources:
        notes["there is no start column, so durations include any wait"] = 0
    times = [job.submit_s for job in trace.jobs]
    if all(_SERIAL_DAYS[0] < t < _SERIAL_DAYS[1] for t in times) and any(t % 1 for t in times):
        notes["read submit as seconds; if it holds spreadsheet dates, format them as dates"] = 0
