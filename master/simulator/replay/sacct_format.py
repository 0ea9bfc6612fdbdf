"""The reader for the output of Slurm's `sacct -P`."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import Final

from master.simulator.replay.columns import Names, Source, note_columns, select
from master.simulator.replay.delimited import Table
from master.simulator.replay.row_jobs import NEVER_STARTED, JobRow, Skipped, add_jobs
from master.simulator.replay.trace import Trace, TraceJob
from mesos_py.errors import InvalidValue

COMMAND: Final = (
    "sacct -aXP -S DATE -o JobID,Account,User,Submit,Start,Elapsed,Timelimit,State,AllocTRES"
)
NAMES: Final = {
    "job_id": "JobID JobIDRaw",
    "state": "State",
    "tres": "AllocTRES ReqTRES",
    "gres": "AllocGRES",
    "submit": "Submit",
    "start": "Start",
    "duration": "Elapsed ElapsedRaw",
    "end": "End",
    "time_limit": "Timelimit TimelimitRaw*60",
    "cpus": "AllocCPUS NCPUS ReqCPUS",
    "mem": "ReqMem",
    "nodes": "NNodes AllocNodes ReqNodes",
    "role": "Account",
    "user": "User",
}
_CPU_KEYS: Final = frozenset(f"{NAMES['cpus']} {NAMES['tres']}".lower().split())
# sacct does not quote these columns, although their values can contain the delimiter.
_FREE_TEXT: Final = re.compile(r"jobname|.*comment|constraints|submitline|workdir|extra")
# Before Slurm 21.08, ReqMem ends with c (per CPU) or n (per node).
_QUANTITY: Final = re.compile(r"([0-9]{1,20}(?:\.[0-9]+)?)([KMGTP]?)[cn?]?")
_POWERS: Final = {"K": 1, "M": 2, "G": 3, "T": 4, "P": 5}
_MINUTES_AND_SECONDS: Final = re.compile(r"([0-5][0-9]):([0-5][0-9](?:\.[0-9]+)?)")
_GPU_GRES: Final = re.compile(r"\bgpu(?::[^:,]+)?:([0-9]{1,9})(?:,|$)")
_TRES_NAMES: Final = {"cpus": "cpu", "mem": "mem", "nodes": "node"}


def is_sacct(table: Table) -> bool:
    """Return whether the header has sacct's column names."""
    keys = set(table.keys)
    is_slurm = table.delimiter == "|" or keys & {"elapsed", "elapsedraw", "nnodes", "alloctres"}
    return bool(is_slurm and keys & _CPU_KEYS and not keys & {"cpus", "duration"})


def read_sacct(table: Table, chosen: Names) -> Trace:
    """Read each job as one task per node, in the role of its account. Raises InvalidValue."""
    try:
        sources = select(table, NAMES, chosen)
    except InvalidValue as error:
        if chosen:
            raise
        problem = (
            error.reason.partition(";")[0]
            if len(table.first) > 1 and table.has_header
            else "is not a sacct -P header"
        )
        raise InvalidValue(error.field, error.value, f"{problem}; run: {COMMAND}") from None

    class Row(_SacctRow):
        overridden = frozenset(chosen)

    trace = Trace()
    note_columns(table, sources, trace.notes)
    if "job_id" not in sources:
        trace.notes["there is no JobID column, so steps count as jobs unless sacct had -X"] = 0
    rows = _job_rows(table, sources, trace.notes)
    add_jobs(trace, table, sources, _without_repeats(rows, sources, trace.notes), Row)
    return trace


def _without_repeats(
    rows: Iterator[tuple[str, list[str]]], sources: Mapping[str, Source], notes: Counter[str]
) -> Iterator[tuple[str, list[str]]]:
    """Drop duplicate rows, keeping the last row for each run of a job.

    Concatenated exports repeat a job for every period in which the job ran.
    """
    if "job_id" not in sources:
        return rows
    fields = [sources[name].position for name in ("job_id", "submit", "start") if name in sources]
    latest = {}
    for where, cells in rows:
        if (key := tuple(cells[at] for at in fields)) in latest:
            notes["skipped repeated jobs"] += 1
        latest[key] = where, cells
    return iter(latest.values())


def _job_rows(
    table: Table, sources: Mapping[str, Source], notes: Counter[str]
) -> Iterator[tuple[str, list[str]]]:
    free = [at for at, key in enumerate(table.keys) if _FREE_TEXT.fullmatch(key)]
    used = [source.position for source in sources.values()]
    # A delimiter inside a free-text column gives a row extra cells, and it is unknown which column
    # has them. Such a row can be repaired only if every used column is before the first free-text
    # column or after the last.
    can_join = bool(free) and not any(free[0] <= at <= free[-1] for at in used)
    width = len(table.first)
    for where, cells in table.rows(notes, raw=table.delimiter == "|"):
        if (extra := len(cells) - width) > 0 and can_join:
            del cells[free[0] : free[0] + extra]
        elif (extra > 0 and (free or any(cells[width:]))) or len(cells) <= max(used):
            notes["skipped lines whose number of fields differs from the header's"] += 1
            continue
        if "job_id" in sources and "." in cells[sources["job_id"].position]:
            notes["skipped job steps"] += 1
        else:
            yield where, cells


class _SacctRow(JobRow):
    """A job row from sacct, in Slurm's units.

    Amounts in the TRES (trackable resources) column take precedence over other columns. The
    exceptions are the fields in `overridden`, which the user has mapped with --column.
    """

    overridden: frozenset[str]

    def job(self, notes: Counter[str]) -> TraceJob:
        state = self.raw("state").upper()
        if state == "PENDING":
            raise Skipped(NEVER_STARTED)
        # For a job that was cancelled while queued, some Slurm versions report the end time as the
        # start time.
        if state.startswith("CANCELLED") and not self._times()[2]:
            raise Skipped(NEVER_STARTED)
        job = super().job(notes)
        if state in ("RUNNING", "SUSPENDED"):
            notes["jobs still running, replayed with their elapsed time"] += 1
        return job

    def duration(self, field: str) -> float | None:
        if short := _MINUTES_AND_SECONDS.fullmatch(self.raw(field)):
            return 60 * int(short[1]) + float(short[2])
        return None if self.raw(field) == "INVALID" else super().duration(field)

    def is_split(self) -> bool:
        return not self.has("count")

    def count(self) -> int:
        if self.has("count") or self.has("processors"):
            return super().count()
        return self.checked_count("nodes", round(self._quantity("nodes")))

    def amounts(self) -> dict[str, float]:
        cpus = self._quantity("processors" if self.has("processors") else "cpus")
        mem = self._quantity("mem", unit="M")
        if not self._from_tres("mem"):
            mem *= {"c": cpus, "n": self._quantity("nodes") or 1}.get(self.raw("mem")[-1:], 1)
        return {"cpus": cpus, "gpus": self._gpus(), "mem": mem, "disk": self.size("disk")}

    @cached_property
    def _tres(self) -> dict[str, str]:
        items = self.raw("tres").strip('"').split(",")
        return {name: value for name, _, value in (item.partition("=") for item in items)}

    def _from_tres(self, field: str) -> str | None:
        return None if field in self.overridden else self._tres.get(_TRES_NAMES.get(field, field))

    def _gpus(self) -> float:
        if "gpus" in self.overridden:
            return self.number("gpus", 0)
        # Prefer the total, "gres/gpu". It already includes the "gres/gpu:TYPE" counts.
        counts = [value for name, value in self._tres.items() if name == "gres/gpu"]
        counts = counts or [v for name, v in self._tres.items() if name.startswith("gres/gpu:")]
        return sum(
            self._parse("tres", text) for text in counts or _GPU_GRES.findall(self.raw("gres"))
        )

    def _quantity(self, field: str, unit: str = "") -> float:
        if text := self._from_tres(field):
            return self._parse("tres", text, unit)
        text = self.text(field)
        if not text or text[-1].isdigit():
            return self.number(field, 0)
        return self._parse(field, text, unit)

    def _parse(self, field: str, text: str, unit: str = "") -> float:
        """Convert a quantity to `unit`. sacct also abbreviates counts, as 2K for 2048."""
        if not (match := _QUANTITY.fullmatch(text)):
            raise self.invalid(field, "must have amounts such as 16, 4G or 2000Mc")
        return float(match[1]) * 1024.0 ** (_POWERS.get(match[2] or unit, 0) - _POWERS.get(unit, 0))
