"""Load a trace file and detect its format."""

from __future__ import annotations

import gzip
import re
import unicodedata
import zlib
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from master.simulator.replay import csv_format, sacct_format
from master.simulator.replay.columns import header_keys, parse_choices
from master.simulator.replay.delimited import Table, find_table
from master.simulator.replay.swf_format import is_swf, read_swf
from master.simulator.replay.tasks_format import read_tasks
from master.simulator.replay.trace import Trace
from mesos_py.config.textfiles import decode_text
from mesos_py.errors import InvalidValue

MAX_BYTES: Final = 256 * 1024 * 1024
_DETECT_CHARS: Final = 64 * 1024
# Matches the column-aligned output of `sacct` without -P. That format truncates values, so it is
# detected only to reject it with a helpful error.
_ALIGNED_SACCT: Final = re.compile(r"\bJobID\b.*\n-+ -|\AJobID  +\w")


def read_trace(path: Path, kind: str | None = None, columns: Sequence[str] = ()) -> Trace:
    """Read a trace, sorted and shifted to start at time 0.

    `kind` is "json", "csv", "sacct" or "swf"; by default the content decides. `columns` are the
    values of --column. Raises InvalidValue naming the line or entry.
    """
    chosen, name, text = parse_choices(columns), str(path), _read(path)
    if not text.strip():
        raise InvalidValue("TRACE", name, "is empty")
    known = header_keys(chosen, csv_format.NAMES, sacct_format.NAMES)
    table = find_table(name, text, known)
    kind = kind or _detect(path, table, is_table=bool(chosen) or len(known & set(table.keys)) > 2)
    if kind in ("csv", "sacct"):
        trace = (csv_format.read_csv if kind == "csv" else sacct_format.read_sacct)(table, chosen)
    elif chosen:
        raise InvalidValue("--column", columns[0], f"does not apply to the {kind} format")
    else:
        trace = (read_tasks if kind == "json" else read_swf)(name, text)
    if not trace.jobs:
        raise InvalidValue("TRACE", name, "; ".join(["has no jobs", *trace.note_lines()]))
    trace.jobs.sort(key=lambda job: job.submit_s)
    start_s = trace.jobs[0].submit_s
    trace.jobs = [replace(job, submit_s=job.submit_s - start_s) for job in trace.jobs]
    return trace


def _read(path: Path) -> str:
    try:
        with gzip.open(path) if path.suffix == ".gz" else path.open("rb") as file:
            data = file.read(MAX_BYTES + 1)
    except (OSError, EOFError, zlib.error) as error:
        reason = getattr(error, "strerror", None) or error
        raise InvalidValue("TRACE", str(path), f"cannot be read: {reason}") from None
    if len(data) > MAX_BYTES:
        raise InvalidValue("TRACE", str(path), f"has more than {MAX_BYTES} bytes of text")
    # Job names and comments can have any encoding. Escape invalid bytes instead of replacing them,
    # so that different role names stay distinct.
    text = decode_text("TRACE", data, source=str(path), errors="backslashreplace")
    # An accented letter has two encodings, which must not turn one user into two.
    return unicodedata.normalize("NFC", text)


def _detect(path: Path, table: Table, *, is_table: bool) -> str:
    start = table.text[:_DETECT_CHARS].lstrip()
    if path.suffix == ".json" or re.match(r'\{|\[\s*([\[\]{"]|$)', start):
        return "json"
    if path.name.removesuffix(".gz").endswith(".swf"):
        return "swf"
    if sacct_format.is_sacct(table) or _ALIGNED_SACCT.search(start):
        return "sacct"
    return "swf" if not is_table and is_swf(start) else "csv"
