"""The reader for the Standard Workload Format, in which -1 marks an unknown value."""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterator
from typing import Final, NamedTuple

from master.simulator.replay.trace import MAX_COUNT, MAX_SECONDS, Trace, TraceJob, checked_seconds
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources

_FIELDS: Final = 18
# The statuses of the partial runs of a job that was checkpointed or swapped out.
_PARTIAL: Final = frozenset({"2", "3", "4"})
_PROCESSOR: Final = Resources.of(cpus=1)
_JOB_START: Final = re.compile(r"^[ \t]*(-?[0-9.]+[^\S\n]+){3}", re.MULTILINE)


class _Line(NamedTuple):
    where: str
    job: str
    is_partial: bool
    submit: float
    wait: float
    run: float
    allocated: float
    requested: float
    limit: float
    user: float
    group: float


def is_swf(start: str) -> bool:
    """Return whether the start of a file has an SWF comment or job."""
    return bool(re.match(r"\s*;+ ?[^;\n]*\n", start) or _JOB_START.search(start))


def read_swf(name: str, text: str) -> Trace:
    """Read jobs as gangs of one-CPU tasks, with one role per user group. Raises InvalidValue."""
    trace = Trace()
    for line in _whole_jobs(list(_lines(name, text, trace.notes)), trace.notes):
        processors = line.allocated if line.allocated > 0 else line.requested
        if line.submit == -1:
            trace.notes["skipped jobs without a submit time"] += 1
        elif line.run < 0 or processors <= 0:
            trace.notes["skipped jobs with an unknown run time or size"] += 1
        else:
            trace.jobs.append(_job(line, processors))
    for key in ("MaxProcs", "MaxNodes"):
        if size := re.search(rf"(?im)^[ \t]*;+[ \t]*{key}[ \t]*:[^\S\n]*([0-9]{{1,7}})\s", text):
            if all(job.count <= int(size[1]) for job in trace.jobs):
                trace.cpus = int(size[1])
                break
            trace.notes[f"ignored the header's {key} of {size[1]}, because a job is larger"] = 0
    return trace


def _lines(name: str, text: str, notes: Counter[str]) -> Iterator[_Line]:
    in_header = True
    for number, line in enumerate(text.split("\n"), start=1):
        words = line.split()
        if not words or words[0].startswith((";", "#")):
            continue
        if in_header and not _JOB_START.match(line) and "-1" not in words:
            notes["skipped title lines"] += 1
            continue
        where, in_header = f"{name} line {number}", False
        if len(words) < _FIELDS:
            raise InvalidValue(where, line, f"has {len(words)} fields instead of {_FIELDS}")
        if len(words) > _FIELDS:
            notes[f"lines whose fields after the {_FIELDS}th were ignored"] += 1
        numbers = (_number(where, words, position) for position in (2, 3, 4, 5, 8, 9, 12, 13))
        yield _Line(where, words[0], words[10] in _PARTIAL, *numbers)


def _whole_jobs(lines: list[_Line], notes: Counter[str]) -> list[_Line]:
    """Return one line per job, merging the lines of a job that ran in several parts.

    The job's summary line is used if there is one. Otherwise the line of the first part gets the
    total run time.
    """
    summarized = {line.job for line in lines if not line.is_partial}
    jobs: dict[str, _Line] = {}
    for line in lines:
        if not line.is_partial:
            jobs[line.where] = line
        elif line.job in summarized:
            notes["skipped partial runs of jobs that have a summary line"] += 1
        elif first := jobs.get(line.job):
            notes["partial runs that were added to their job's first run"] += 1
            run = first.run + line.run if min(first.run, line.run) >= 0 else -1
            jobs[line.job] = first._replace(run=run)
        else:
            jobs[line.job] = line
    return list(jobs.values())


def _job(line: _Line, processors: float) -> TraceJob:
    where = line.where
    if processors > MAX_COUNT or processors % 1:
        reason = f"must be an integer from 1 to {MAX_COUNT}"
        raise InvalidValue(f"{where}: processors", processors, reason)
    return TraceJob(
        where,
        f"group-{line.group:.0f}" if line.group >= 0 else "*",
        checked_seconds(f"{where}: submit time", line.submit),
        checked_seconds(f"{where}: run time", line.run),
        _PROCESSOR,
        int(processors),
        gang=True,
        wait_s=None if line.wait < 0 else checked_seconds(f"{where}: wait time", line.wait),
        limit_s=max(line.limit, line.run) if 0 < line.limit <= MAX_SECONDS else math.inf,
        user=f"user-{line.user:.0f}" if line.user >= 0 else "",
    )


def _number(where: str, words: list[str], position: int) -> float:
    word = words[position - 1]
    try:
        value = float(word)
    except ValueError:
        value = float("nan")
    if not abs(value) < 1e15:
        raise InvalidValue(f"{where}: field {position}", word, "must be a number")
    return value
