"""The wording of notifications, which is safe to show as mail, HTML or Markdown."""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Final

from frameworks.jobs.core.state.records import Job, Run, short_name
from mesos_py.errors import shortened

# Matches markup, mentions, the colon of a link or an emoji, and the start of a MIME encoded word.
_MARKUP: Final = re.compile(r"[<>&@#*~`|$\\\[\]{}]|(?<![^\W_])_|_(?![^\W_])|:(?=[^\s\d])|(?<==)\?")
_TO_FULL_WIDTH: Final = 0xFEE0


def plain(text: str) -> str:
    """Return one line, with full-width forms in place of the characters that could be markup.

    Escaping is not enough, because each chat service has its own rules.
    """
    line = "".join(each if each.isprintable() else " " for each in shortened(text))
    return _MARKUP.sub(lambda found: chr(ord(found[0]) + _TO_FULL_WIDTH), line)


def moment(wall_s: float) -> str:
    """Format a Unix time."""
    return f"{datetime.fromtimestamp(wall_s, UTC):%Y-%m-%d %H:%M:%S} UTC"


def handle(job: Job, run: Run | None) -> str:
    """Return the number or name by which the owner's commands refer to a run."""
    return str(run.submission.number) if run and run.submission else short_name(job.name)


def compose(
    job: Job, run: Run | None, owner: str, what: str, details: Iterable[str], wall_s: float
) -> tuple[str, str]:
    """Return a notification's title and body. `what` completes the sentence in the title."""
    subject = name = handle(job, run)
    if run is not None:
        label = shortened(run.submission.name, 60) if run.submission else f"run {run.number}"
        subject += f" ({label})"
    return message(subject, name, owner, what, details, wall_s)


def message(
    subject: str, name: str, owner: str, what: str, details: Iterable[str], wall_s: float
) -> tuple[str, str]:
    """Like `compose`, for work that the title calls `subject` and commands call `name`."""
    footer = f"Owner: {owner}", f"Time: {moment(wall_s)}", f"Details: mesos-py job status {name}"
    return plain(f"Job {subject} {what}"), "\n".join(map(plain, (*details, *footer)))


def results(run: Run, *, is_array: bool) -> list[str]:
    """Return the lines that describe an ended run."""
    lines = []
    if is_array:
        left = run.instances - run.succeeded - run.failed
        lines.append(f"Tasks: {run.succeeded} succeeded, {run.failed} failed, {left} cancelled")
        if failed := [str(a) if a == b else f"{a}-{b}" for a, b in run.failed_indices]:
            lines.append(f"Failed indices, counted from 0: {','.join(failed)}")
    if run.message and run.state != "succeeded":
        lines.append(f"Reason: {run.message}")
    return lines
