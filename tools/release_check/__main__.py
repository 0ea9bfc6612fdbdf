"""The command line of the release check."""

from __future__ import annotations

import os
import signal
import sys
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

import click
from rich.console import Console
from rich.table import Column, Table

from tools.release_check.parts import Part, parts_of
from tools.release_check.records import Outcome, Records
from tools.release_check.runner import SELECTORS, Refusal, git, run_part

_RECORDS: Final = Path(".cache/release-check")


@click.command()
@click.argument("patterns", nargs=-1, metavar="[PART]...")
@click.option("--status", is_flag=True, help="Print the table and run nothing.")
@click.option(
    "--limit-minutes",
    type=click.IntRange(1, 1440),
    default=90,
    show_default=True,
    help="Stop a part that takes longer.",
)
def main(patterns: tuple[str, ...], status: bool, limit_minutes: int) -> None:
    """Run the parts that have not passed for this commit, and print all results.

    PART is a name or a pattern such as 'slurm-*'. The exit status is 0 if every selected part
    has passed, 1 if not, 2 if the check cannot run, and 130 after an interruption.
    """
    os.chdir(git("rev-parse", "--show-toplevel"))
    commit = git("rev-parse", "HEAD")
    parts = parts_of(commit)
    selected = _select(parts, patterns or ("*",))
    for name in SELECTORS:
        if value := os.environ.get(name):
            raise Refusal(f"{name}={value} would change what a part runs; select with PARTS")
    records = Records(_RECORDS / commit[:12])
    try:
        for part in () if status else selected:
            run_part(part, commit, records, 60 * limit_minutes)
    except OSError as error:
        raise Refusal(f"cannot run or record a part: {error}") from None
    except KeyboardInterrupt:
        click.echo("interrupted; run the same command to resume")
        _print_table(parts, commit, records)
        sys.exit(130)
    _print_table(parts, commit, records)
    sys.exit(int(any(records.read(part.name).outcome is not Outcome.PASSED for part in selected)))


def _select(parts: list[Part], patterns: tuple[str, ...]) -> list[Part]:
    names = [part.name for part in parts]
    for pattern in patterns:
        if not any(fnmatchcase(name, pattern) for name in names):
            raise Refusal(f"no part matches {pattern!r}; the parts are: {', '.join(names)}")
    return [part for part in parts if any(fnmatchcase(part.name, each) for each in patterns)]


def _print_table(parts: list[Part], commit: str, records: Records) -> None:
    minutes_column = Column("MINUTES", justify="right")
    table = Table("PART", "RESULT", minutes_column, "LAST FAILURE", box=None, pad_edge=False)
    passed = 0
    for part in parts:
        outcome, seconds, failures = records.read(part.name)
        passed += outcome is Outcome.PASSED
        log = records.log(part.name, failures).name if failures else ""
        table.add_row(part.name, outcome, f"{seconds / 60:.1f}" if seconds else "", log)
    Console().print(table)
    click.echo(f"{commit[:8]}: {passed} of {len(parts)} parts passed; logs: {records.directory}")


def handle_signals() -> None:
    """Treat termination and a closed terminal like Ctrl-C, but respect `nohup`."""
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        signal.signal(signal.SIGHUP, signal.default_int_handler)


if __name__ == "__main__":
    handle_signals()
    main()
