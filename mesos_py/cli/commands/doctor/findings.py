"""The results of checks, and their report. No I/O."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from enum import StrEnum, auto
from typing import Final, NamedTuple

from mesos_py.base.exit_codes import Exit

MAX_LISTED: Final = 5


class Status(StrEnum):
    """The outcome of a check. The report lists the outcomes in this order."""

    OK = auto()
    SKIPPED = auto()
    WARNING = auto()
    PROBLEM = auto()


class Finding(NamedTuple):
    """The result of one check of one subject, such as an agent."""

    check: str
    subject: str
    status: Status
    message: str
    fix: str = ""


def exit_code(findings: Sequence[Finding]) -> Exit:
    """Return 1 if a check found a problem, else 5 if a check could not run, and otherwise 0."""
    statuses = {each.status for each in findings}
    if Status.PROBLEM in statuses:
        return Exit.NEGATIVE
    return Exit.INCOMPLETE if Status.SKIPPED in statuses else Exit.OK


def report(findings: Sequence[Finding], *, verbose: bool) -> Iterator[str]:
    """Yield the report's lines, with problems last. Long lists are truncated unless `verbose`."""
    for status in Status:
        groups: dict[tuple[str, str], list[Finding]] = defaultdict(list)
        for each in findings:
            if each.status is status:
                groups[each.check, each.fix].append(each)
        for (check, fix), group in sorted(groups.items()):
            if verbose:
                lines = [f"{each.subject}: {each.message}" for each in group]
            else:
                lines = [f"{len(group)} passed"] if status is Status.OK else _summarize(group)
            yield from (f"{status:<9}{check:<14}{line}" for line in lines)
            if fix:
                yield f"{'':<23}Fix: {fix}"
    counts = Counter(each.status for each in findings)
    yield ""
    yield ", ".join(f"{status}: {counts[status]}" for status in reversed(Status))


def _summarize(group: Sequence[Finding]) -> list[str]:
    subjects: dict[str, list[str]] = defaultdict(list)
    for each in group:
        subjects[each.message].append(each.subject)
    lines, omitted = [], len(group)
    for message, names in list(subjects.items())[:MAX_LISTED]:
        more = f" and {len(names) - MAX_LISTED} more" if len(names) > MAX_LISTED else ""
        lines.append(f"{', '.join(names[:MAX_LISTED])}{more}: {message}")
        omitted -= len(names)
    return [*lines, f"{omitted} more; see --verbose"] if omitted else lines
