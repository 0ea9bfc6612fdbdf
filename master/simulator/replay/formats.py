"""Read a trace file: the JSON of `mesos-py tasks`, CSV, or the Standard Workload Format."""

from __future__ import annotations

import gzip
import json
import math
import zlib
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from master.simulator.replay.csv_format import read_csv
from master.simulator.replay.trace import (
    MAX_COUNT,
    MAX_SECONDS,
    Trace,
    TraceJob,
    checked_resources,
    checked_seconds,
)
from mesos_py.base.ids import check_role
from mesos_py.config.textfiles import decode_text, read_text
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.reservation_keys import plain_name

MAX_BYTES: Final = 256 * 1024 * 1024
_SWF_FIELDS: Final = 18
_PROCESSOR: Final = Resources.of(cpus=1)


def read_trace(path: Path, kind: str | None = None) -> Trace:
    """Read a trace, sorted and shifted to start at time 0.

    `kind` is "json", "csv" or "swf"; by default the content decides. Raises InvalidValue naming the
    line or entry.
    """
    text = _read(path)
    if not text.strip():
        raise InvalidValue("TRACE", str(path), "is empty")
    if kind is None and path.suffix == ".json":
        kind = "json"
    reader = {"json": _read_tasks, "csv": read_csv, "swf": _read_swf}[kind or _detect(text)]
    trace = reader(str(path), text)
    if not trace.jobs:
        skipped = "".join(f"; {reason}: {count}" for reason, count in trace.notes.items())
        raise InvalidValue("TRACE", str(path), f"has no jobs{skipped}")
    trace.jobs.sort(key=lambda job: job.submit_s)
    start_s = trace.jobs[0].submit_s
    trace.jobs = [replace(job, submit_s=job.submit_s - start_s) for job in trace.jobs]
    return trace


def _read(path: Path) -> str:
    if path.suffix != ".gz":
        return read_text("TRACE", path, max_bytes=MAX_BYTES)
    try:
        with gzip.open(path) as file:
            data = file.read(MAX_BYTES + 1)
    except (OSError, EOFError, zlib.error) as error:
        raise InvalidValue("TRACE", str(path), f"cannot be read: {error}") from None
    if len(data) > MAX_BYTES:
        raise InvalidValue("TRACE", str(path), f"is larger than {MAX_BYTES} bytes uncompressed")
    return decode_text("TRACE", data, source=str(path))


def _detect(text: str) -> str:
    first = next((line.strip() for line in text.split("\n", 100) if line.strip("; \t")), "")
    if first.startswith(("[", "{")):
        return "json"
    return (
        "swf"
        if first.startswith(";") or first.partition(" ")[0].split("\t")[0].isdigit()
        else "csv"
    )


def _read_tasks(name: str, text: str) -> Trace:
    try:
        entries = json.loads(text)
    except json.JSONDecodeError as error:
        near = text[error.pos : error.pos + 20]
        raise InvalidValue(
            f"{name} line {error.lineno}", near, f"invalid JSON: {error.msg}"
        ) from None
    except (RecursionError, ValueError):
        raise InvalidValue("TRACE", name, "has too deep a nesting or too long a number") from None
    if not isinstance(entries, list):
        raise InvalidValue(
            "TRACE", name, "must be the list that `mesos-py tasks --all --json` prints"
        )
    trace = Trace()
    unfinished = []
    for number, entry in enumerate(entries, start=1):
        where = f"{name} entry {number}"
        if not isinstance(entry, dict) or not {"launched", "ended", "resources"} <= entry.keys():
            raise InvalidValue(where, entry, "must have the keys launched, ended and resources")
        each = _task_resources(where, entry["resources"])
        if entry["launched"] is None or not each:
            trace.notes["skipped tasks that were never launched"] += 1
            continue
        start_s = checked_seconds(f"{where}: launched", entry["launched"])
        role = check_role(f"{where}: role", str(entry.get("role") or "*"))
        job = TraceJob(where, role, start_s, 0.0, each)
        if entry["ended"] is None:
            unfinished.append(job)
        else:
            # The master's and the agent's clocks may differ.
            end_s = max(start_s, checked_seconds(f"{where}: ended", entry["ended"]))
            trace.jobs.append(replace(job, duration_s=end_s - start_s))
    if unfinished:
        trace.notes["tasks still running, assumed to end with the trace"] = len(unfinished)
    last_s = max((job.submit_s + job.duration_s for job in trace.jobs + unfinished), default=0.0)
    trace.jobs += [replace(job, duration_s=last_s - job.submit_s) for job in unfinished]
    return trace


def _task_resources(where: str, given: Any) -> Resources:
    if not isinstance(given, dict):
        raise InvalidValue(f"{where}: resources", given, "must be an object")
    amounts: dict[str, float] = {}
    for key, value in given.items():
        if isinstance(value, str) and value.startswith(("[", "{")):
            continue  # Ranges and sets, such as ports, are not simulated.
        if isinstance(value, bool) or not isinstance(value, int | float):
            raise InvalidValue(f"{where}: resources.{key}", value, "must be a number")
        amounts[plain_name(key)] = amounts.get(plain_name(key), 0) + value
    return checked_resources(where, amounts)


def _read_swf(name: str, text: str) -> Trace:
    """Read jobs as gangs of one-CPU tasks, with one role per group. -1 marks an unknown value."""
    trace = Trace()
    for number, line in enumerate(text.split("\n"), start=1):
        words = line.split()
        if not words or words[0].startswith(";"):
            continue
        where = f"{name} line {number}"
        if len(words) != _SWF_FIELDS:
            raise InvalidValue(where, line, f"has {len(words)} fields instead of {_SWF_FIELDS}")
        submit, wait, run, allocated, requested, limit, group = (
            _swf_number(where, words, position) for position in (2, 3, 4, 5, 8, 9, 13)
        )
        processors = allocated if allocated > 0 else requested
        if run == -1 or processors in (-1, 0):
            trace.notes["skipped jobs with an unknown run time or size"] += 1
            continue
        if not 1 <= processors <= MAX_COUNT or processors % 1:
            reason = f"must be an integer from 1 to {MAX_COUNT}"
            raise InvalidValue(f"{where}: processors", processors, reason)
        job = TraceJob(
            where,
            f"group-{group:.0f}" if group >= 0 else "*",
            checked_seconds(f"{where}: submit time", submit),
            checked_seconds(f"{where}: run time", run),
            _PROCESSOR,
            int(processors),
            gang=True,
            wait_s=None if wait < 0 else checked_seconds(f"{where}: wait time", wait),
            limit_s=max(limit, run) if 0 < limit <= MAX_SECONDS else math.inf,
        )
        trace.jobs.append(job)
    return trace


def _swf_number(where: str, words: list[str], position: int) -> float:
    word = words[position - 1]
    try:
        value = float(word)
    except ValueError:
        value = float("nan")
    if not abs(value) < 1e15:
        raise InvalidValue(f"{where}: field {position}", word, "must be a number")
    return value
