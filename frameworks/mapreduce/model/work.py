"""Task payloads and results, encoded as JSON.

`Work` is sent in TaskInfo.data. `MapDone` and `ReduceDone` return in the data of TASK_FINISHED, and
`Failure` in that of TASK_FAILED.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

import msgspec

from frameworks.mapreduce.model.job import Split

# {group: {name: count}}
Counters = Mapping[str, Mapping[str, int]]


class Work(msgspec.Struct, frozen=True, kw_only=True):
    """The description of one attempt, sent to its worker.

    Attributes:
        job_url: URL of `job.json`, which each worker reads once.
        split: A map's input.
        maps: For a reduce, the number of maps in the job.
        out: Attempt-specific URL for the part file, or "" for a map that feeds reduces.
        mem_mb: The task's memory allocation.
        cpus: The task's CPU allocation.
    """

    attempt: str
    job_url: str
    split: Split | None = None
    maps: int = 0
    out: str = ""
    mem_mb: int = 0
    cpus: float = 0.0


class Segment(msgspec.Struct, frozen=True, array_like=True):
    """The index entry for one partition of a map output file.

    `raw` is the uncompressed length, and `crc` the CRC-32 of the stored bytes.
    """

    offset: int
    length: int
    raw: int
    crc: int


class MapDone(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a successful map attempt.

    Attributes:
        url: URL at which the agent serves the output file.
        path: Path of that file on the agent.
        segments: One entry per partition; empty in a map-only job.
        part: Size of a map-only job's part file, or -1 if none was written.
    """

    url: str = ""
    path: str = ""
    segments: tuple[Segment, ...] = ()
    part: int = -1
    counters: Counters = {}


class ReduceDone(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a successful reduce. `part` is the part file's size, or -1 if omitted."""

    part: int = 0
    counters: Counters = {}


class Failure(msgspec.Struct, frozen=True, kw_only=True):
    """The cause of a failed attempt.

    Attributes:
        blame: The category: "program" (user code failed), "data" (unreadable input), "fetch"
            (unavailable map output), "place" (a host problem, such as a full disk or missing
            program) or "job" (no retry can succeed, as with a syntax error).
        message: A one-line summary.
        details: The program's traceback or last lines of stderr.
        missing: The program that the host lacks, if any.
        where: A description of the input split.
        log: Path or URL of the attempt's log.
        lost: The map attempts whose output could not be fetched.
    """

    blame: Literal["program", "data", "fetch", "place", "job"]
    message: str
    details: str = ""
    missing: str = ""
    where: str = ""
    log: str = ""
    lost: tuple[str, ...] = ()
    counters: Counters = {}
