"""The `mesos-py volume` commands, which manage persistent volumes."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from mesos_py.cli import completers, output
from mesos_py.cli.names import short_ids
from mesos_py.cli.options import MEGABYTES, json_option, label_option, with_master
from mesos_py.cli.output import Column, Row
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.errors import Conflict, InvalidValue

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.resources import Resources

role_option = click.option(
    "--role", shell_complete=completers.roles, help="Role of the volume, if ID is ambiguous."
)
by_option = click.option(
    "--by",
    "mb",
    type=MEGABYTES,
    required=True,
    metavar="MB",
    help="Size change in MB, or with a unit such as 2GB.",
)


@click.group(short_help=SUMMARIES["volume"])
def command() -> None:
    """Create, resize, destroy and list persistent volumes.

    A volume uses agent disk that is reserved for a role, and outlives the tasks that use it. AGENT
    is a host name, id or id prefix.
    """


@command.command(short_help="Create a volume from reserved disk.")
@click.argument("agent", shell_complete=completers.agents)
@click.option(
    "--role", required=True, shell_complete=completers.roles, help="Role that owns the volume."
)
@click.option(
    "--disk",
    "mb",
    type=MEGABYTES,
    required=True,
    metavar="MB",
    help="Size in MB, or with a unit such as 2GB.",
)
@click.option(
    "--id", "volume_id", required=True, metavar="ID", help="Volume id, unique per role and agent."
)
@click.option("--path", required=True, help="Mount path relative to the task's sandbox.")
@click.option("--principal", help="Principal to record with the volume.")
@click.option("--reserved-by", metavar="PRINCIPAL", help="Use disk reserved by this principal.")
@label_option
@with_master
def create(
    client: OperatorClient,
    *,
    agent: str,
    role: str,
    mb: float,
    volume_id: str,
    path: str,
    principal: str | None,
    reserved_by: str | None,
    labels: tuple[str, ...],
) -> None:
    """Create a volume on AGENT from disk reserved with `mesos-py reserve`.

    \b
    Examples:
      mesos-py reserve node1 disk:20480 --role db
      mesos-py volume create node1 --role db --disk 10240 --id orders --path data

    If the role has several disk reservations, select one with --reserved-by or --label.
    """
    from mesos_py.builders.volumes import volume_on
    from mesos_py.cli import find
    from mesos_py.cli.commands.resources import lookup

    size = _disk("--disk", mb)
    wanted = lookup.Wanted(role, reserved_by, lookup.labels_of(labels))
    found = find.agent_entry(client, agent)
    info = found.agent_info
    where = f"agent {info.id.value} ({info.hostname})"
    disk = lookup.disk_for_volume(where, lookup.has(found), wanted, size)
    requested = volume_on(disk, volume_id, path, principal=principal)
    client.create_volumes(info.id.value, requested)
    output.tell_ordered(f"create volume {volume_id} for {role}, {output.amount(mb)} MB, on {where}")


@command.command(short_help="Destroy a volume and delete its data.")
@click.argument("agent", shell_complete=completers.agents)
@click.argument("volume_id", metavar="ID")
@role_option
@click.option("--yes", is_flag=True, help="Skip the confirmation prompt.")
@with_master
def destroy(
    client: OperatorClient, *, agent: str, volume_id: str, role: str | None, yes: bool
) -> None:
    """Destroy volume ID on AGENT and delete its data.

    The volume must not be in use. Its disk stays reserved.
    """
    agent_id, where, volume = _find_unused(client, agent, volume_id, role)
    if not yes:
        if not sys.stdin.isatty():
            raise InvalidValue("yes", "not given", "is required when stdin is not a terminal")
        click.confirm(f"Delete all data in volume {volume_id} on {where}?", abort=True, err=True)
    client.destroy_volumes(agent_id, volume)
    output.tell_ordered(f"destroy volume {volume_id} on {where}")


@command.command(short_help="Increase the size of a volume.")
@click.argument("agent", shell_complete=completers.agents)
@click.argument("volume_id", metavar="ID")
@by_option
@role_option
@with_master
def grow(
    client: OperatorClient, *, agent: str, volume_id: str, mb: float, role: str | None
) -> None:
    """Grow volume ID on AGENT with disk from the same reservation.

    The volume must not be in use.
    """
    from mesos_py.resources.reservation_keys import disk_of

    size = _disk("--by", mb)
    agent_id, where, volume = _find_unused(client, agent, volume_id, role)
    (key,) = volume.names()
    client.grow_volume(agent_id, volume, size.renamed(lambda _: disk_of(key)))
    _report_resize(volume_id, volume.scalar(key) + mb, where)


@command.command(short_help="Reduce the size of a volume.")
@click.argument("agent", shell_complete=completers.agents)
@click.argument("volume_id", metavar="ID")
@by_option
@role_option
@with_master
def shrink(
    client: OperatorClient, *, agent: str, volume_id: str, mb: float, role: str | None
) -> None:
    """Shrink volume ID on AGENT and return the freed disk to its reservation.

    The volume must not be in use. Its data is kept even if it exceeds the new size.
    """
    _disk("--by", mb)
    agent_id, where, volume = _find_unused(client, agent, volume_id, role)
    (key,) = volume.names()
    client.shrink_volume(agent_id, volume, mb)
    _report_resize(volume_id, volume.scalar(key) - mb, where)


def _report_resize(volume_id: str, mb: float, where: str) -> None:
    output.tell_ordered(f"{output.amount(mb)} MB for volume {volume_id} on {where}")


def _disk(option: str, mb: float) -> Resources:
    from mesos_py.errors import InvalidResources
    from mesos_py.resources import Resources

    try:
        return Resources.of(disk=mb)
    except InvalidResources as error:
        raise InvalidValue(option, mb, error.reason) from None


def _find_unused(
    client: OperatorClient, agent: str, volume_id: str, role: str | None
) -> tuple[str, str, Resources]:
    """Look up a volume and return (agent id, agent description, volume).

    Raises Conflict if a task or executor is using the volume.
    """
    from mesos_py.cli import find
    from mesos_py.cli.commands.resources import lookup, rows
    from mesos_py.resources.reservation_keys import role_of

    found = find.agent_entry(client, agent)
    info = found.agent_info
    where = f"agent {info.id.value} ({info.hostname})"
    volume = lookup.find_volume(where, lookup.has(found), volume_id, role)
    (key,) = volume.names()
    for row in rows.volume_rows([found], client.tasks()):
        if row["used"] and (row["id"], row["role"]) == (volume_id, role_of(key)):
            text = f"volume {volume_id!r} on {where} is used by {_users(row)}"
            raise Conflict(text, kind="volume", name=volume_id)
    return info.id.value, where, volume


# ---- list ------------------------------------------------------------------------------------


@command.command("list", short_help="List volumes and the tasks that use them.")
@click.option("--role", shell_complete=completers.roles, help="Only volumes of this role.")
@click.option("--agent", shell_complete=completers.agents, help="Only volumes on this agent.")
@json_option
@with_master
def list_(client: OperatorClient, *, role: str | None, agent: str | None, as_json: bool) -> None:
    """List volumes with their sizes (MB) and the tasks that use them."""
    from mesos_py.cli import find
    from mesos_py.cli.commands.resources import rows

    found = client.agents() if agent is None else [find.agent_entry(client, agent)]
    listed = [row for row in rows.volume_rows(found, client.tasks()) if role in (None, row["role"])]
    output.show(listed, columns(listed), as_json=as_json, empty="no volumes")


def columns(listed: Sequence[Row]) -> list[Column]:
    """Return the columns of the volume table."""
    agents = short_ids([row["agent_id"] for row in listed])
    return [
        Column("ID", lambda row: row["id"]),
        Column("ROLE", lambda row: row["role"]),
        Column("AGENT", lambda row: row["agent_id"], lambda row: agents[row["agent_id"]]),
        Column("HOST", lambda row: row["hostname"]),
        Column("MB", lambda row: output.amount(row["disk"]), right=True),
        Column("PATH", lambda row: row["container_path"]),
        Column("BY", lambda row: row["principal"] or ""),
        Column("USED BY", _users),
    ]


def _users(row: Row) -> str:
    if row["tasks"]:
        return ",".join(row["tasks"])
    return "an executor" if row["used"] else ""
