"""Read the master's task history for CLI commands."""

from __future__ import annotations

import datetime
import time
from typing import TYPE_CHECKING

import click

from mesos_py.cli.output import printable
from mesos_py.config.types import duration_s
from mesos_py.errors import InvalidValue
from mesos_py.model.history_records import MAX_PAGE
from mesos_py.v1 import history_pb2

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient


def ago(option: str, seconds: float, now_s: float | None = None) -> float:
    """Convert a duration option to the Unix time that long ago."""
    if seconds <= 0:
        raise InvalidValue(option, seconds, "must be more than 0")
    return max(0.0, (time.time() if now_s is None else now_s) - seconds)


def moment(
    option: str, text: str, now_s: float | None = None, zone: datetime.tzinfo | None = None
) -> float:
    """Convert a date or time, or a duration before now, to a Unix time.

    A time without an offset is in `zone`, or else local.
    """
    try:
        if text[4:5] == "-":
            given = datetime.datetime.fromisoformat(text)
            return max(0.0, given.replace(tzinfo=given.tzinfo or zone).timestamp())
        return ago(option, float(duration_s.read(text)), now_s)
    except ValueError, OverflowError, InvalidValue:
        reason = "must be a duration such as 30d, or a time such as 2026-03-01 or 2026-03-01T22:00Z"
        raise InvalidValue(option, text, reason) from None


def read(client: OperatorClient, query: history_pb2.TaskQuery, limit: int) -> history_pb2.Tasks:
    """Page through `query` for up to `limit` tasks. `next_page` is set if more match."""
    found = history_pb2.Tasks()
    while True:
        query.limit, query.page = min(MAX_PAGE, limit - len(found.records)), found.next_page
        page = client.task_history(query)
        found.MergeFrom(page)
        found.next_page = page.next_page
        if not page.next_page or len(found.records) >= limit:
            return found


def report(command: str, coverage: history_pb2.Coverage) -> None:
    """Print a history query's notes and missing-data warnings on stderr."""
    for label, texts in (("incomplete", coverage.gaps), ("note", coverage.notes)):
        for text in dict.fromkeys(texts):
            click.echo(f"mesos-py {command}: {label}: {printable(text)}", err=True)
