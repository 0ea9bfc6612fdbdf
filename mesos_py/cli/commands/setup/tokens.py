"""`setup cluster` and `setup token`, which run on the machine that holds the root CA key."""

from __future__ import annotations

import datetime
from pathlib import Path
from typing import Final

import click

from mesos_py.base.atomic_files import write_durably
from mesos_py.cli.commands.security.directory import directory_argument, quoted, split
from mesos_py.cli.commands.setup.options import dry_run_option
from mesos_py.cli.options import DURATION
from mesos_py.errors import InvalidValue
from mesos_py.security.authority import ADMIN
from mesos_py.security.directory.cluster import ClusterDirectory, assign_ids
from mesos_py.security.joining.token import JoinToken

_MAX_VALIDITY_S: Final = 365 * 86400
_AGENTS: Final = "agents"
_REPLACE: Final = "replace"
_valid_for: Final = click.option(
    "--valid-for",
    "validity_s",
    type=DURATION,
    default="24h",
    show_default=True,
    help="How long hosts can join with the new tokens; at most 365d.",
)


@click.command(short_help="Create a cluster's CA, administrator and join tokens.")
@directory_argument
@click.argument("masters", metavar="MASTER...", nargs=-1, required=True)
@_valid_for
@dry_run_option
def cluster(directory: Path, masters: tuple[str, ...], validity_s: float, dry_run: bool) -> None:
    """Create the security directory DIR for a cluster whose masters run on the given hosts.

    Run this on your own machine, because DIR holds the root key. Running it again keeps the CA,
    users and policy, records the new list of masters, and writes new tokens.
    """
    lifetime, exists = _lifetime(validity_s), ClusterDirectory.exists(directory)
    before = ClusterDirectory(directory).master_ids if exists else {}
    master_ids = assign_ids(split(masters), before)
    for host in master_ids.keys() & {_AGENTS, _REPLACE}:
        raise InvalidValue("MASTER", host, "is the name of a token file; use the host's full name")
    if dry_run:
        verb = "update" if exists else "create"
        click.echo(f"Would {verb} {directory}, with tokens for {', '.join(master_ids)} and agents.")
        return
    created = ClusterDirectory.ensure(directory, master_ids)
    click.echo(
        f"{'Updated' if exists else 'Created'} {directory}. Keep it private, and back it up."
    )
    for host in master_ids:
        _write(directory, host, created.master_token(host, lifetime))
    _write(directory, _AGENTS, created.agent_token(lifetime))
    if exists and before != master_ids:
        click.echo("\nGive each new master the same --set options that the others have.")
        click.echo("When the masters run, run `mesos-py setup agent` on each agent.")
    click.echo(f"\nAct as admin: export MESOS_PY_IDENTITY={quoted(directory.absolute() / ADMIN)}")


@click.command(short_help="Write a new join token.")
@directory_argument
@click.option("--master", metavar="HOST", help="Write this master's token instead of the agents'.")
@click.option(
    "--replace",
    is_flag=True,
    help="Let hosts take the names of existing agents, as after a reinstallation or revocation.",
)
@_valid_for
def token(directory: Path, master: str | None, replace: bool, validity_s: float) -> None:
    """Write a new join token into DIR. Earlier tokens work until they expire or are revoked."""
    opened, lifetime = ClusterDirectory(directory), _lifetime(validity_s)
    if master is None:
        name = _REPLACE if replace else _AGENTS
        _write(directory, name, opened.agent_token(lifetime, may_replace=replace))
    elif replace:
        raise InvalidValue("--master", master, "cannot be combined with --replace")
    else:
        new = opened.master_token(master, lifetime)
        _write(directory, new.master, new)


def _lifetime(validity_s: float) -> datetime.timedelta:
    if not 1 <= validity_s <= _MAX_VALIDITY_S:
        raise InvalidValue("--valid-for", f"{validity_s:.0f}s", "must be between 1s and 365d")
    return datetime.timedelta(seconds=validity_s)


def _write(directory: Path, name: str, new: JoinToken) -> None:
    path = directory / f"{name}.token"
    write_durably(path, f"{new.encode()}\n".encode(), private=True)
    command = f"mesos-py setup {'master' if new.master else 'agent'} --join {path.name}"
    if new.zookeeper_ca:
        command += " --zookeeper DIR"
    where = new.master or "each agent"
    click.echo(f"\nCopy {path} to {where}, and run this as root before {new.expiry}:\n  {command}")
