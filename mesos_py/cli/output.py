"""Output of rows as JSON, a terminal table or aligned plain text.

Piped output is never truncated or wrapped, so that `grep` and `awk` see complete ids.
"""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import click

if TYPE_CHECKING:
    from rich.table import Table

Row = Mapping[str, Any]
NOTHING: Final = "-"
# Text that starts with a letter, and that a spreadsheet still reads as a Boolean or a date.
_CONVERTED: Final = re.compile(
    r"true|false|(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*\W*\d.*", re.IGNORECASE
)

_STATE_STYLES: Final = {
    "RUNNING": "green",
    "FINISHED": "green",
    "FAILED": "red",
    "ERROR": "red",
    "LOST": "red",
    "DROPPED": "red",
    "GONE": "red",
    "GONE_BY_OPERATOR": "red",
    "UNREACHABLE": "red",
    "KILLED": "yellow",
    "KILLING": "yellow",
    "LENDING": "yellow",
    "healthy": "green",
    "unhealthy": "red",
    "connected": "green",
    "active": "green",
    "inactive": "yellow",
    "deactivated": "yellow",
    "draining": "yellow",
    "drained": "yellow",
    "gone": "red",
    "down": "red",
    "disconnected": "yellow",
    "unreachable": "red",
}


@dataclass(frozen=True)
class Column:
    """One column of a table.

    `text` formats a row's cell, and `narrow` optionally gives a shorter form for terminals. On a
    narrow terminal, `loose` columns are truncated and the others are wrapped.
    """

    title: str
    text: Callable[[Row], str]
    narrow: Callable[[Row], str] | None = None
    right: bool = False
    loose: bool = False


def show(rows: Sequence[Row], columns: Sequence[Column], *, as_json: bool, empty: str) -> None:
    """Print `rows` as JSON or a table. Instead of an empty table, print `empty` on stderr."""
    if as_json:
        show_json(rows)
    elif not rows:
        click.echo(empty, err=True)
    elif on_terminal():
        show_table(rows, columns)
    else:
        click.echo("\n".join(aligned(rows, columns)))


def tell_ordered(what: str) -> None:
    """Report an operation that the master accepted but that may still fail on the agent."""
    click.echo(f"requested: {what}; check the agent log if it does not take effect")


def discard_stdout() -> None:
    """Redirect stdout to /dev/null after a broken pipe, so that later flushes succeed."""
    null = os.open(os.devnull, os.O_WRONLY)
    os.dup2(null, sys.stdout.fileno())
    os.close(null)


def drop_unwritable_output() -> None:
    """Discard what stdout cannot take, after reporting it, so that the exit does not fail again."""
    try:
        sys.stdout.flush()
    except OSError:
        discard_stdout()


def on_terminal() -> bool:
    return sys.stdout.isatty()


def show_json(rows: Sequence[Row]) -> None:
    click.echo(json.dumps(list(rows), indent=2, ensure_ascii=False))


def show_csv(rows: Sequence[Row], keys: Sequence[str]) -> None:
    """Print rows as CSV, with an apostrophe before text that a spreadsheet would interpret."""
    import csv

    writer = csv.writer(sys.stdout, quoting=csv.QUOTE_NONNUMERIC, lineterminator="\n")
    writer.writerow(keys)
    writer.writerows([_csv_cell(row[key]) for key in keys] for row in rows)


def _csv_cell(value: object) -> object:
    if not isinstance(value, str) or value == "*":
        return value
    is_plain = value[:1].isalpha() and not _CONVERTED.fullmatch(value)
    return printable(value if is_plain else f"'{value}")


def aligned(rows: Sequence[Row], columns: Sequence[Column]) -> list[str]:
    """Format rows as the lines of a plain-text table, with two spaces between columns."""
    cells = [[column.title for column in columns]]
    cells += [[_cell(column.text(row)) for column in columns] for row in rows]
    widths = [max(len(line[i]) for line in cells) for i in range(len(columns))]
    lines = []
    for line in cells:
        padded = [
            text.rjust(width) if column.right else text.ljust(width)
            for text, width, column in zip(line, widths, columns, strict=True)
        ]
        lines.append("  ".join(padded).rstrip())
    return lines


def show_table(rows: Sequence[Row], columns: Sequence[Column]) -> None:
    """Print a table that fits the terminal width."""
    from rich.console import Console

    Console(highlight=False).print(table(rows, columns))


def table(rows: Sequence[Row], columns: Sequence[Column]) -> Table:
    """Build a `rich` table from the rows."""
    from rich.table import Table
    from rich.text import Text

    result = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0), header_style="bold")
    for column in columns:
        result.add_column(
            column.title,
            justify="right" if column.right else "left",
            overflow="ellipsis" if column.loose else "fold",
            no_wrap=column.loose or column.right,
        )
    for row in rows:
        texts = [_cell((column.narrow or column.text)(row)) for column in columns]
        # Use Text because rich would parse "[1-9]" in a plain string as markup.
        result.add_row(*(Text(text, style=_STATE_STYLES.get(text, "")) for text in texts))
    return result


def _cell(text: str) -> str:
    """Sanitize cell text by replacing line breaks and control characters with spaces."""
    if not text:
        return NOTHING
    return text if text.isprintable() else " ".join(printable(text).split())


def printable(text: str) -> str:
    return "".join(char if char.isprintable() else " " for char in text)


def age(since: float | None, now: float) -> str:
    """Format elapsed time with a single unit, such as "12s", "3m", "2h" or "5d"."""
    if since is None:
        return ""
    seconds = max(0, int(now - since))
    for unit, size in (("d", 86400), ("h", 3600), ("m", 60)):
        if seconds >= 2 * size:
            return f"{seconds // size}{unit}"
    return f"{seconds}s"


def amount(value: object) -> str:
    """Format a number without trailing zeros, so that 2.0 becomes "2"."""
    if value is None:
        return ""
    return f"{value:.3f}".rstrip("0").rstrip(".") if isinstance(value, float) else str(value)


def amounts(resources: Mapping[str, object]) -> str:
    """Format resources as a string such as "cpus:2;mem:512;ports:[1-9]"."""
    return ";".join(f"{name}:{amount(value)}" for name, value in resources.items())


def gpu_use(percent: float | None) -> str:
    """Format the utilization of GPUs, which must not look like zero if it was not measured."""
    return "unknown" if percent is None else f"{percent:.0f}%"
