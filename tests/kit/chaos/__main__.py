"""The `make chaos MINUTES=30 SEED=7` command, which runs rounds of random faults.

Each round's seed is the first seed plus the round number. The command stops at the first failed
round and prints how to reproduce it.
"""

from __future__ import annotations

import random
import shutil
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import click

from tests.kit.chaos.run import Size, round_of_faults


@click.command()
@click.option("--minutes", type=float, default=30.0, show_default=True)
@click.option("--seed", type=int, help="first round's seed (default: random)")
@click.option("--length-s", type=float, default=60.0, show_default=True, help="length of a round")
@click.option("--masters", type=int, default=3, show_default=True)
@click.option("--zookeepers", type=int, default=3, show_default=True, help="0: no election")
@click.option("--agents", type=click.IntRange(2), default=3, show_default=True)
@click.option("--secure/--no-secure", default=True, show_default=True, help="TLS and ACLs")
def main(minutes: float, seed: int | None, **size: Any) -> None:
    """Run rounds of random faults for the given time, and at least one round."""
    first = random.SystemRandom().randrange(1_000_000) if seed is None else seed
    end = time.monotonic() + minutes * 60
    number = 0
    while number == 0 or time.monotonic() < end:
        one_round(first + number, Size(**size))
        number += 1
    click.echo(f"{number} rounds, seeds {first} to {first + number - 1}: no violations")


def one_round(seed: int, size: Size) -> None:
    """Run one round. If it fails, keep its files and exit."""
    directory = Path(tempfile.mkdtemp(prefix=f"chaos-{seed}-"))
    click.echo(f"seed {seed}")
    found = round_of_faults(directory, seed, size, click.echo)
    if found:
        click.echo("\n".join(["violations:", *found]), err=True)
        click.echo(f"logs, ledger and marks are in {directory}", err=True)
        click.echo(f"to reproduce: make chaos MINUTES=0 SEED={seed}", err=True)
        sys.exit(1)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
