"""The options that set when a new submission may start."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any, Final, TypeVar

import click

from mesos_py.errors import InvalidValue

F = TypeVar("F", bound=Callable[..., Any])

QUEUE_OPTIONS: Final = ("hold", "start_at", "front")


def start_time(field: str, text: str) -> float:
    """Convert a local time, or a duration from now, to a Unix time. Raises InvalidValue."""
    from mesos_py.cli.commands.maintenance.windows import when

    now_s = time.time()
    if (start_s := when(text, now_s, field)) < now_s:
        raise InvalidValue(field, text, "is in the past")
    return start_s


def queue_options() -> Callable[[F], F]:
    """Return --hold, --start-at and --front."""
    hold = click.option("--hold", is_flag=True, help="Start only after `mesos-py job release`.")
    start_at = click.option(
        "--start-at",
        metavar="TIME",
        callback=lambda _, __, text: None if text is None else start_time("--start-at", text),
        help="Start no earlier than this, such as +2h or 2030-01-31T22:00.",
    )
    front = click.option(
        "--front", is_flag=True, help="Start before your other waiting work. Nothing is killed."
    )
    return lambda command: hold(start_at(front(command)))
