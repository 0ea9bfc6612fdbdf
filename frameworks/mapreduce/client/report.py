"""Text formatting of job failures, counters and progress."""

from __future__ import annotations

import datetime
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from frameworks.mapreduce.core.views import AttemptView, JobView, PhaseView, TaskView, Trouble
from frameworks.mapreduce.model.work import Counters

# Maximum number of killed attempts listed by id.
_MAX_LISTED: Final = 8


def failure_lines(view: JobView, tasks: Iterable[TaskView]) -> list[str]:
    """Format a job failure: the program's error output, its location and the attempts killed."""
    lines: list[str] = []
    failure = view.failure
    if failure is None:
        return [f"{view.job_id} failed: {view.why or 'unknown reason'}"]
    if failure.details.strip():
        lines += failure.details.rstrip("\n").split("\n")
        lines.append("")
    lines.append(f"{view.job_id} failed: {failure.message}")
    for word, text in (
        ("input", failure.where),
        ("attempt", view.failed_attempt),
        ("host", view.failed_host),
        ("log", failure.log),
    ):
        if text:
            lines.append(f"  {word + ':':<9}{text}")
    stopped = killed_by_failure(view, tasks)
    if stopped:
        shown = ", ".join(each.attempt for each in stopped[:_MAX_LISTED])
        more = f" and {len(stopped) - _MAX_LISTED} more" if len(stopped) > _MAX_LISTED else ""
        lines.append(f"  killed as a result: {shown}{more}")
    return lines


def killed_by_failure(view: JobView, tasks: Iterable[TaskView]) -> list[AttemptView]:
    """Return the attempts that were killed because the job had already failed."""
    return [
        attempt
        for task in tasks
        for attempt in task.attempts
        if attempt.state == "killed"
        and attempt.attempt != view.failed_attempt
        and (view.failed_attempt or "stopped because the job") in attempt.why
    ]


def failed_attempts(tasks: Iterable[TaskView]) -> Iterator[tuple[TaskView, AttemptView]]:
    """Yield each failed attempt with its task, ordered by end time."""
    found = [
        (task, attempt)
        for task in tasks
        for attempt in task.attempts
        if attempt.state == "failed" and attempt.failure is not None
    ]
    yield from sorted(found, key=lambda pair: pair[1].ended_s)


def counter_lines(counters: Counters, indent: str = "  ") -> list[str]:
    """Format counters, sorted by group and name."""
    lines = []
    for group in sorted(counters):
        if counters[group]:
            lines.append(f"{indent}{one_line(group)}")
            for name, count in sorted(counters[group].items()):
                lines.append(f"{indent * 2}{one_line(name)}={count}")
    return lines


def counter_total(counters: Counters) -> int:
    """Return the number of counters in all groups."""
    return sum(len(group) for group in counters.values())


def one_line(text: str) -> str:
    """Replace line breaks with spaces."""
    return " ".join(text.splitlines()) if not text.isprintable() else text


def format_trouble(trouble: Trouble, now_s: float) -> str:
    """Format an output error and its retry schedule on one line."""
    tries = plural(trouble.tries, "try").replace("trys", "tries")
    state = [f"{tries} since {format_clock(trouble.since_s)}"]
    state.append(f"next in {max(0.0, trouble.next_s - now_s):.0f} s")
    if trouble.until_s:
        state.append(f"giving up at {format_clock(trouble.until_s)}")
    return one_line(f"{trouble.what} failed: {trouble.why} ({', '.join(state)})")


def format_clock(at_s: float) -> str:
    """Format a Unix timestamp as the local time of day."""
    return f"{datetime.datetime.fromtimestamp(at_s).astimezone():%H:%M:%S}"


def format_phase(phase: PhaseView) -> str:
    """Format task counts, such as "12 of 40 done, 4 running, 1 attempt failed"."""
    parts = [f"{phase.done} of {phase.total} done"]
    if phase.running:
        parts.append(f"{phase.running} running")
    if phase.waiting and not phase.running:
        parts.append(f"{phase.waiting} waiting")
    if phase.attempts_failed:
        parts.append(plural(phase.attempts_failed, "attempt") + " failed")
    return ", ".join(parts)


def percent(progress: float) -> int:
    """Convert a fraction to a percentage, rounding down so that 100 means complete."""
    return max(0, min(100, int(progress * 100 + 1e-9)))


def plural(count: int, word: str) -> str:
    return f"{count} {word}{'' if count == 1 else 's'}"


def hosts(attempts: Sequence[AttemptView]) -> str:
    """Return the hostname of the latest attempt, or "" if there are no attempts."""
    return attempts[-1].hostname if attempts else ""
