"""The progress bar of the simulator's commands."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import click


@contextmanager
def progress_bar(
    what: str, total: float, *, log: bool = False
) -> Iterator[Callable[[float], None]]:
    """Yield a function that advances a bar on stderr by an amount.

    Without a terminal, nothing is shown, or with `log` one line per tenth of the work.
    """
    if sys.stderr.isatty():
        from rich.console import Console
        from rich.progress import Progress

        with Progress(console=Console(stderr=True), transient=True) as bar:
            task = bar.add_task(what, total=total)
            yield lambda amount: bar.advance(task, amount)
        return
    done = 0.0

    def advance(amount: float) -> None:
        nonlocal done
        before, done = done, done + amount
        if log and int(10 * done / total) > int(10 * before / total):
            click.echo(f"{what}: {done:g} of {total:g}", err=True)

    yield advance
