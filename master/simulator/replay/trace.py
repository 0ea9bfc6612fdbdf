"""The records of a trace, and the parsing of values that all formats share."""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass, field
from typing import Final

from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources

# Larger values are usually milliseconds, and would lose precision in virtual time.
MAX_SECONDS: Final = 1e11
# The longest timeout that a job file accepts.
MAX_LIMIT_S: Final = 3650 * 86_400.0
MAX_COUNT: Final = 1_000_000
# The only attribute that simulated agents have.
RACK: Final = "rack"


@dataclass(frozen=True, slots=True)
class TraceJob:
    """A job in a trace: `count` equal tasks that were submitted together.

    Attributes:
        where: The job's position in the file, for messages.
        wait_s: The recorded time from submission to start, if known.
        gang: Whether the tasks must start together.
        limit_s: The time limit, which is at least the duration, or infinity.
        user: Who submitted the job, if known.
        name: The job's name, if known. Trace rows with the same user and name form one job.
        service: Whether the tasks are instances of a service, which is stopped after the duration.
        pausable: Whether the tasks may lend their CPUs, or None for the default of a job file.
        same_rack: Whether all members of a gang must run in one rack.
        interactive: Whether the job starts before its user's waiting batch jobs.
    """

    where: str
    role: str
    submit_s: float
    duration_s: float
    each: Resources
    count: int = 1
    gang: bool = False
    wait_s: float | None = None
    limit_s: float = math.inf
    user: str = ""
    name: str = ""
    service: bool = False
    pausable: bool | None = None
    same_rack: bool = False
    interactive: bool = False

    @property
    def owner(self) -> str:
        """The job's user, or the name of its role if the trace names no user."""
        return self.user or self.role

    @property
    def key(self) -> tuple[str, str]:
        """An identifier that all trace rows of one job share."""
        return (self.owner, self.name) if self.name else ("", self.where)


@dataclass(slots=True)
class Trace:
    """The jobs of a trace file.

    Attributes:
        notes: Messages for the user about how the file was read, each with the number of affected
            records. The number is 0 for a message about the whole file.
        cpus: The size of the recorded cluster, if the file states it.
    """

    jobs: list[TraceJob] = field(default_factory=list)
    notes: Counter[str] = field(default_factory=Counter)
    cpus: int | None = None

    def note_lines(self) -> list[str]:
        """Format the notes for display."""
        return [f"{note}: {count}" if count else note for note, count in self.notes.items()]


def checked_seconds(where: str, value: object) -> float:
    """Return a time or duration. Raises InvalidValue unless it is a number in range."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise InvalidValue(where, value, "must be a number of seconds")
    if not 0 <= value <= MAX_SECONDS or math.isnan(value):
        raise InvalidValue(where, value, f"must be from 0 to {MAX_SECONDS:g} seconds")
    return float(value)


def checked_resources(where: str, amounts: dict[str, float]) -> Resources:
    """Convert amounts by name, leaving out zeros. Raises InvalidValue."""
    if "ports" in amounts:
        raise InvalidValue(f"{where}: ports", amounts["ports"], "must be ranges")
    try:
        return Resources.of(None, **{name: value for name, value in amounts.items() if value})
    except InvalidValue as error:
        raise InvalidValue(f"{where}: {error.field}", error.value, error.reason) from None
