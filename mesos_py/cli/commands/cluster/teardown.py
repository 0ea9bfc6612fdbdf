"""The `mesos-py teardown` command."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from mesos_py.cli import completers
from mesos_py.cli.options import dry_run_option, with_master
from mesos_py.cli.output import printable
from mesos_py.cli.summaries import SUMMARIES

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient


@click.command(short_help=SUMMARIES["teardown"])
@click.argument("framework", shell_complete=completers.frameworks)
@dry_run_option
@with_master
def command(client: OperatorClient, *, framework: str, dry_run: bool) -> None:
    """Remove FRAMEWORK (a name, id or id prefix) and kill all its tasks.

    The framework cannot subscribe again with the same id.
    """
    from mesos_py.cli import find

    found = find.framework(client, framework, ended=False)
    if dry_run:
        for line in client.check_teardown(found.id.value):
            click.echo(printable(line))
        return
    client.teardown(found.id.value)
    click.echo(f"tore down framework {found.id.value} ({found.name})")
