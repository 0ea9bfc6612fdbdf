"""The options of `mesos-py run` that apply only with --detach."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

import click

from mesos_py.cli.after_option import after_option
from mesos_py.cli.notify_options import NOTIFY_OPTIONS, notify_options
from mesos_py.cli.queue_options import QUEUE_OPTIONS, queue_options

DETACH_OPTIONS: Final = (
    "after",
    "max_failures",
    "preemption_signal",
    *QUEUE_OPTIONS,
    *NOTIFY_OPTIONS,
)
_OPTIONS: Final = (
    after_option("With --detach, start"),
    queue_options("With --detach, start"),
    notify_options,
    click.option(
        "--max-failures",
        type=click.IntRange(1),
        metavar="N",
        help="With --detach, start no more instances once this many have failed.",
    ),
    click.option(
        "--preemption-signal",
        metavar="SIGNAL",
        help="With --detach, the signal that stops a preempted instance.  [default: --kill-signal]",
    ),
)


def detach_options[Command: Callable[..., Any]](command: Command) -> Command:
    """Add the options that require --detach to a command."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def refuse_detach_options(options: Mapping[str, Any]) -> None:
    """Raise UsageError if a run without --detach has an option that requires --detach."""
    for key in DETACH_OPTIONS:
        if options.get(key) not in (None, (), False):
            raise click.UsageError(f"--{key.replace('_', '-')} requires --detach")
