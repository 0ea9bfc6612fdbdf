"""The `mesos-py unreserve` command."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from mesos_py.cli import completers
from mesos_py.cli.options import label_option, with_master
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient


@click.command(short_help=SUMMARIES["unreserve"])
@click.argument("agent", shell_complete=completers.agents)
@click.argument("resources", required=False)
@click.option(
    "--role", required=True, shell_complete=completers.roles, help="Role of the reservation."
)
@click.option("--principal", help="Only reservations made by this principal.")
@label_option
@click.option("--all", "everything", is_flag=True, help="Release all matching reservations.")
@with_master
def command(
    client: OperatorClient,
    *,
    agent: str,
    resources: str | None,
    role: str,
    principal: str | None,
    labels: tuple[str, ...],
    everything: bool,
) -> None:
    """Release a dynamic reservation on AGENT (a host name, id or id prefix).

    RESOURCES are quantities without a role, such as "cpus:4". If several reservations match, select
    one with --principal or --label. Resources in use by tasks cannot be released, and volumes must
    be destroyed first.

    \b
    mesos-py unreserve node1 "cpus:4;mem:8192" --role db
    mesos-py unreserve node1 --all --role db --label for=orders
    """
    from mesos_py.cli import find, output
    from mesos_py.cli.commands.resources import lookup
    from mesos_py.resources import Resources

    if everything == (resources is not None):
        reason = "specify either RESOURCES or --all"
        raise InvalidValue("resources", resources or "", reason)
    amounts = Resources.parse(resources) if resources is not None else None
    wanted = lookup.Wanted(role, principal, lookup.labels_of(labels))
    found = find.agent_entry(client, agent)
    info, total = found.agent_info, lookup.has(found)
    where = f"agent {info.id.value} ({info.hostname})"
    if amounts is None:
        selected = lookup.all_to_unreserve(where, total, wanted)
    else:
        selected = lookup.to_unreserve(where, total, wanted, amounts)
    client.unreserve_resources(info.id.value, selected)
    output.tell_ordered(f"unreserve {selected.plain} on {where}")
