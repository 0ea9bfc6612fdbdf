"""The deadline of a drain, shared by `drain` and `maintenance start`."""

from __future__ import annotations

import math
from typing import Final

import click

from mesos_py.cli.options import DURATION
from mesos_py.config.types import duration_text
from mesos_py.errors import InvalidValue

deadline_option: Final = click.option(
    "--deadline",
    "deadline_s",
    type=DURATION,
    help="Stop the tasks that still run after this long.  [default: no deadline]",
)


def seconds_allowed(deadline_s: float | None, *, force: bool) -> float:
    """Return how long tasks may take to end or move, which is infinite by default.

    Raises InvalidValue if both --deadline and --force are given.
    """
    if deadline_s is None:
        return 0.0 if force else math.inf
    if force:
        raise InvalidValue("deadline", duration_text(deadline_s), "cannot be combined with --force")
    return deadline_s
