"""Print the output and error messages of the Slurm commands."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from frameworks.slurm.core.text import one_line
from frameworks.slurm.node.host import write_all

if TYPE_CHECKING:
    from frameworks.slurm.core.tables import Table

# The release of Slurm whose behaviour the commands follow. Client tools read this version to decide
# which options to use.
VERSION = "22.05.8"


def show(lines: list[str]) -> None:
    """Print a command's output lines to stdout."""
    if lines:
        write_all(1, "\n".join([*lines, ""]).encode(errors="replace"))


def show_table(command: str, table: Table) -> None:
    """Print a listing, with one warning for all its unknown fields."""
    if names := ", ".join(table.unknown):
        complain(command, f"fields that mesos-py does not have are empty: {names}", "warning")
    show(table)


def iterate(command: str, read: Callable[[], Table], interval_s: int) -> None:
    """Print a listing once, or every `interval_s` seconds until the command is interrupted."""
    show_table(command, read())
    while interval_s:
        show([""])
        time.sleep(interval_s)
        show(read())


def complain(command: str, text: str, level: str = "error") -> None:
    """Print an error or a warning."""
    write_all(2, f"{command}: {level}: {one_line(text)}\n".encode(errors="replace"))
