"""The `mesos-py reserve` command."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from mesos_py.cli import completers
from mesos_py.cli.options import label_option, with_master
from mesos_py.cli.summaries import SUMMARIES

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient


@click.command(short_help=SUMMARIES["reserve"])
@click.argument("agent", shell_complete=completers.agents)
@click.argument("resources")
@click.option("--role", required=True, shell_complete=completers.roles, help="Role to reserve for.")
@click.option("--principal", help="Principal to record with the reservation.")
@label_option
@with_master
def command(
    client: OperatorClient,
    *,
    agent: str,
    resources: str,
    role: str,
    principal: str | None,
    labels: tuple[str, ...],
) -> None:
    """Reserve RESOURCES on AGENT (a host name, id or id prefix) for a role.

    \b
    Examples:
      mesos-py reserve node1 "cpus:4;mem:8192;disk:20480" --role db --label for=orders
      mesos-py reserve node1 "cpus(db):2" --role db/backup

    Reserved resources are offered only to the role and its descendants. Conflicting offers are
    rescinded; resources in use by tasks cannot be reserved. A static reservation can be refined for
    a descendant role, as in the second example.
    """
    from mesos_py.builders.reservations import reserved_for
    from mesos_py.cli import find, output
    from mesos_py.cli.commands.resources import lookup
    from mesos_py.resources import Resources

    wanted = Resources.parse_reserved(resources)
    parsed_labels = lookup.new_labels(labels) or None
    requested = reserved_for(wanted, role, principal=principal, labels=parsed_labels)
    info = find.agent_entry(client, agent).agent_info
    client.reserve_resources(info.id.value, requested)
    where = f"agent {info.id.value} ({info.hostname})"
    output.tell_ordered(f"reserve {wanted} on {where} for {role}")
