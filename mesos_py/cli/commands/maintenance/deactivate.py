"""The `mesos-py deactivate` command."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from mesos_py.cli import completers
from mesos_py.cli.options import with_master
from mesos_py.cli.reservation_notes import noting_short
from mesos_py.cli.summaries import SUMMARIES

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient


@click.command(short_help=SUMMARIES["deactivate"])
@click.argument("agent", shell_complete=completers.agents)
@with_master
def command(client: OperatorClient, *, agent: str) -> None:
    """Stop offering the resources of AGENT (a host name, id or id prefix).

    Its tasks keep running. Use `mesos-py reactivate` to resume offers.
    """
    from mesos_py.cli import find

    info = find.agent_entry(client, agent).agent_info
    with noting_short(client):
        client.deactivate_agent(info.id.value)
    click.echo(f"deactivated agent {info.id.value} ({info.hostname})")
