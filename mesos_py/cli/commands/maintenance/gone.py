"""The `mesos-py gone` command."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import click

from mesos_py.cli import completers
from mesos_py.cli.options import dry_run_option, with_master
from mesos_py.cli.output import printable
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient


@click.command(short_help=SUMMARIES["gone"])
@click.argument("agent", shell_complete=completers.agents)
@click.option("--yes", is_flag=True, help="Skip the confirmation prompt.")
@dry_run_option
@with_master
def command(client: OperatorClient, *, agent: str, yes: bool, dry_run: bool) -> None:
    """Mark AGENT (a host name, id or id prefix) as permanently gone.

    Use this for a lost machine, so that frameworks can replace its tasks immediately. If the agent
    is still running, it kills its tasks and exits. Its id can never register again. If a host
    name belongs to a connected agent and to a lost one, it means the lost one.
    """
    from mesos_py.cli import find

    found = find.agent_entry(client, agent, connected=False)
    agent_id, host = found.agent_info.id.value, found.agent_info.hostname
    if dry_run:
        for line in client.check_agent_gone(agent_id):
            click.echo(printable(line))
        return
    if not yes:
        if not sys.stdin.isatty():
            raise InvalidValue("yes", "not given", "is required when stdin is not a terminal")
        click.confirm(
            f"Agent {agent_id} ({host}, {found.state}, {found.running_tasks} tasks) will never be "
            "able to re-register. Mark it as gone?",
            abort=True,
            err=True,
        )
    client.mark_agent_gone(agent_id)
    click.echo(f"marked agent {agent_id} ({host}) as gone")
