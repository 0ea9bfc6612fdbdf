"""The `mesos-py registry accept` command."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from mesos_py.cli.options import with_master

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient


@click.command("accept", short_help="Continue with an empty or outdated registry.")
@with_master
def accept(client: OperatorClient) -> None:
    """Continue with a registry that the leader found empty, outdated or another cluster's.

    Use this if there is no backup to restore. Tasks keep running, and a service adopts its
    instances when its job file is applied again. On a healthy cluster, nothing changes.
    """
    from mesos_py.cli.output import printable
    from mesos_py.v1.operator_pb2 import Call

    if suspicion := client.execute(Call(type=Call.ACCEPT_REGISTRY)).accept_registry.suspicion:
        click.echo(f"accepted the registry, which was suspect: {printable(suspicion)}")
        click.echo("apply the current job files of services, schedules and pipelines")
        click.echo("applying a one-off batch job that the registry lost runs it again from index 0")
        click.echo("`mesos-py job status` lists held runs and tasks without a job")
    else:
        click.echo("the registry is not suspect; nothing changed")
