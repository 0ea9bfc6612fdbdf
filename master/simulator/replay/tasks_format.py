"""The reader for the output of `mesos-py tasks --all --json`."""

from __future__ import annotations

import json
import unicodedata
from dataclasses import replace
from typing import Any

from master.simulator.replay.trace import (
    Trace,
    TraceJob,
    checked_resources,
    checked_seconds,
)
from mesos_py.base.ids import check_role
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.reservation_keys import plain_name


def read_tasks(name: str, text: str) -> Trace:
    """Read each task as a job, using its launch time as the submit time. Raises InvalidValue."""
    try:
        entries = json.loads(text)
    except json.JSONDecodeError as error:
        near = text[error.pos : error.pos + 20]
        raise InvalidValue(
            f"{name} line {error.lineno}", near, f"invalid JSON: {error.msg}"
        ) from None
    except RecursionError, ValueError:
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
        user = unicodedata.normalize("NFC", str(entry.get("user") or ""))
        job = TraceJob(where, role, start_s, 0.0, each, user=user)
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
