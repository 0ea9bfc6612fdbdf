"""Job, task and attempt ids in Hadoop's format.

    job_20261128141500_0001
    task_20261128141500_0001_m_000007
    attempt_20261128141500_0001_m_000007_0

An attempt id is also the id of the attempt's Mesos task.
"""

from __future__ import annotations

import re
from typing import Final, Literal, NamedTuple

from mesos_py.errors import InvalidValue

Kind = Literal["map", "reduce"]

_JOB: Final = re.compile(r"job_(\d{1,20})_(\d{4,10})")
_ATTEMPT: Final = re.compile(r"attempt_(\d{1,20})_(\d{4,10})_([mr])_(\d{6,10})_(\d{1,6})")


class AttemptName(NamedTuple):
    """A parsed attempt id."""

    job_id: str
    kind: Kind
    task: int
    attempt: int

    @property
    def task_id(self) -> str:
        return task_id(self.job_id, self.kind, self.task)

    def __str__(self) -> str:
        return f"attempt_{self.job_id[4:]}_{self.kind[0]}_{self.task:06}_{self.attempt}"


def job_id(started: str, number: int) -> str:
    """Build a job id from a unique digit string, such as a timestamp, and a sequence number."""
    return checked_job_id("job", f"job_{started}_{number:04}")


def task_id(job: str, kind: Kind, task: int) -> str:
    return f"task_{job[4:]}_{kind[0]}_{task:06}"


def checked_job_id(field: str, text: str) -> str:
    """Return `text` if it is a valid job id, or raise InvalidValue."""
    if not _JOB.fullmatch(text):
        raise InvalidValue(field, text, "is not a valid job id, such as job_20261128141500_0001")
    return text


def parse_attempt(text: str) -> AttemptName | None:
    """Parse an attempt id, returning None if it is invalid."""
    found = _ATTEMPT.fullmatch(text)
    if found is None:
        return None
    started, number, kind, task, attempt = found.groups()
    return AttemptName(
        f"job_{started}_{number}", "map" if kind == "m" else "reduce", int(task), int(attempt)
    )
