"""The options that ask for notifications about a new submission."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

import click

NOTIFY_OPTIONS: Final = ("notify", "notify_on", "notify_via")


def notify_options[F: Callable[..., Any]](command: F) -> F:
    """Add --notify, --notify-on and --notify-via to a command."""
    notify = click.option(
        "--notify", is_flag=True, help="Send a message when the job ends or needs attention."
    )
    on = click.option(
        "--notify-on",
        multiple=True,
        metavar="EVENTS",
        help="Notify of these events, with commas between them: start, end, fail, preempt, "
        "time_limit, idle, or all.  [default: all but start]",
    )
    via = click.option(
        "--notify-via", metavar="CHANNEL", help="Notify through this channel of the master."
    )
    return notify(on(via(command)))


def notify_field(options: Mapping[str, Any]) -> dict[str, str] | bool:
    """Return the job's `notify` field for the options, or False if none is given."""
    table = {"on": ",".join(options["notify_on"])} if options["notify_on"] else {}
    if options["notify_via"] is not None:
        table["via"] = options["notify_via"]
    return table or bool(options["notify"])
