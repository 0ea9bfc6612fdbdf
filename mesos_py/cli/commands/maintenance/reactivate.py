"""The `mesos-py reactivate` command."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from mesos_py.base.exit_codes import Exit
from mesos_py.cli import completers
from mesos_py.cli.options import with_master
from mesos_py.cli.summaries import SUMMARIES

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient


@click.command(short_help=SUMMARIES["reactivate"])
@click.argument("agent", shell_complete=completers.agents)
@click.option(
    "--gpu", "gpus", multiple=True, metavar="INDEX|UUID", help="Only this GPU. Repeatable."
)
@with_master
def command(client: OperatorClient, *, agent: str, gpus: tuple[str, ...]) -> int:
    """Resume offers for a deactivated or drained AGENT (a host name, id or id prefix).

    This also cancels a drain that is still waiting for tasks to end or move.

    With --gpu, the agent also forgets the GPU's past errors and failed tasks. The command exits
    with 1 if the GPU stays withheld for a cause that persists.
    """
    from mesos_py.cli import find
    from mesos_py.model.task_devices import describe_problem

    entry = find.agent_entry(client, agent)
    info, devices = entry.agent_info, find.devices(entry, gpus)
    for name in devices:
        client.reactivate_device(info.id.value, name)
    if devices:
        entry = find.agent_entry(client, info.id.value)
    else:
        client.reactivate_agent(info.id.value)
        click.echo(f"reactivated agent {info.id.value} ({info.hostname})")
    for each in entry.devices:
        if each.name in devices and not each.problem:
            click.echo(f"reactivated GPU {devices[each.name]} of {agent}")
    withheld = [each for each in entry.devices if each.problem]
    for each in withheld:
        click.echo(
            f"note: {describe_problem(each.name, each.index, each.cause, each.problem)}", err=True
        )
    return Exit.NEGATIVE if any(each.name in devices for each in withheld) else Exit.OK
