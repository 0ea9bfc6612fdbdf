"""The `mesos-py reactivate` command."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from mesos_py.cli import completers
from mesos_py.cli.options import with_master
from mesos_py.cli.summaries import SUMMARIES

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient


@click.command(short_help=SUMMARIES["reactivate"])
@click.argument("agent", shell_complete=completers.agents)
@with_master
def command(client: OperatorClient, *, agent: str) -> None:
    """Resume offers for a deactivated or drained AGENT (a host name, id or id prefix).

    This also cancels a drain that is still waiting for services to move.
    """
    from mesos_py.cli import find

    info = find.agent_entry(client, agent).agent_info
    client.reactivate_agent(info.id.value)
    click.echo(f"reactivated agent {info.id.value} ({info.hostname})")
