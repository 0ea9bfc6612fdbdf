"""The options `--after` and `--from`, which make a batch job depend on other submissions."""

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


def from_option() -> Callable[[F], F]:
    """Return the `--from` option."""
    return click.option(
        "--from",
        "outputs_from",
        metavar="NUMBER[_INDEX]",
        help="Start with the outputs of this submission. If it has not ended, wait for its "
        "success. A name also works.",
    )
