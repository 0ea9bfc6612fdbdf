"""The `--after` option, which makes a submitted batch job wait for other submissions."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

import click

F = TypeVar("F", bound=Callable[..., Any])


def after_option() -> Callable[[F], F]:
    """Return the `--after` option."""
    return click.option(
        "--after",
        multiple=True,
        metavar="[OUTCOME:]NUMBER[_INDEX]",
        help="Start only after this submission has ended with OUTCOME: success (the default), "
        "failure or any. A name also works. Repeatable.",
    )
