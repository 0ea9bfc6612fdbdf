"""`setup cluster` and `setup token`, which run on the machine that holds the root CA key."""

from __future__ import annotations

import dataclasses
import datetime
from collections.abc import Collection, Sequence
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
from mesos_py.security.directory.names import checked_host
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
@click.option(
    "--alias",
    "added",
    metavar="HOST",
    multiple=True,
    help="Add a name or address to every master's certificate. Repeatable.",
)
@click.option("--remove-alias", "removed", metavar="HOST", multiple=True, help="Undo an --alias.")
@click.option(
    "--replace-lost",
    is_flag=True,
    help="Replace a majority of the masters, or all. The omitted masters must never start again.",
)
@_valid_for
@dry_run_option
def cluster(
    directory: Path,
    masters: tuple[str, ...],
    validity_s: float,
    dry_run: bool,
    *,
    added: Sequence[str] = (),
    removed: Sequence[str] = (),
    replace_lost: bool = False,
) -> None:
    """Create the security directory DIR for a cluster whose masters run on the given hosts.

    Run this on your own machine, because DIR holds the root key. Running it again keeps the CA,
    users and policy, records the new list of masters, and writes new tokens.
    """
    lifetime, exists = _lifetime(validity_s), ClusterDirectory.exists(directory)
    before = ClusterDirectory(directory).master_ids if exists else {}
    master_ids = assign_ids(split(masters), before, replace_lost=replace_lost)
    old_aliases = ClusterDirectory(directory).aliases if exists else ()
    aliases = _aliases(old_aliases, added, removed, master_ids)
    for host in master_ids.keys() & {_AGENTS, _REPLACE}:
        raise InvalidValue("MASTER", host, "is the name of a token file; use the host's full name")
    if dry_run:
        verb = "update" if exists else "create"
        click.echo(f"Would {verb} {directory}, with tokens for {', '.join(master_ids)} and agents.")
        return
    if replace_lost:
        ClusterDirectory(directory).discard_zookeeper_ca()
    created = ClusterDirectory.ensure(directory, master_ids)
    created.set_aliases(aliases)
    click.echo(
        f"{'Updated' if exists else 'Created'} {directory}. Keep it private, and back it up."
    )
    kept = tuple(each for each in master_ids if each in before)
    for host in dict.fromkeys((*kept, *master_ids)):
        new = created.master_token(host, lifetime)
        if replace_lost and host not in kept:
            new = dataclasses.replace(new, survivors=kept)
        _write(directory, host, new)
    _write(directory, _AGENTS, created.agent_token(lifetime))
    if exists and before != master_ids:
        _explain_change(directory, kept)
    if former := created.former_issuers():
        click.echo("\nOnce every agent has been connected for a minute, revoke the former masters:")
        for name in former:
            click.echo(f"  mesos-py security revoke {quoted(directory)} {name} --apply")
    click.echo(f"\nAct as admin: export MESOS_PY_IDENTITY={quoted(directory.absolute() / ADMIN)}")


@click.command(short_help="Write a new join token.")
@directory_argument
@click.option("--master", metavar="HOST", help="Write this master's token instead of the agents'.")
@click.option(
    "--replace",
    is_flag=True,
    help="Let hosts take the names of existing agents, as after a reinstallation or revocation.",
)
@click.option(
    "--agent",
    "agents",
    metavar="HOST",
    multiple=True,
    help="Allow only this name, but from any address, as behind NAT. Repeatable.",
)
@_valid_for
def token(
    directory: Path,
    master: str | None,
    replace: bool,
    validity_s: float,
    agents: tuple[str, ...] = (),
) -> None:
    """Write a new join token into DIR. Earlier tokens work until they expire or are revoked."""
    opened, lifetime = ClusterDirectory(directory), _lifetime(validity_s)
    if master is None:
        name = _REPLACE if replace else _AGENTS
        hosts = [checked_host("--agent", each) for each in split(agents)]
        _write(directory, name, opened.agent_token(lifetime, may_replace=replace, hosts=hosts))
    elif replace or agents:
        raise InvalidValue("--master", master, "cannot be combined with --replace or --agent")
    else:
        new = opened.master_token(master, lifetime)
        _write(directory, new.master, new)


def _aliases(
    before: Sequence[str], added: Sequence[str], removed: Sequence[str], masters: Collection[str]
) -> list[str]:
    """Apply --alias and --remove-alias to the stored aliases. Raises InvalidValue."""
    aliases = list(dict.fromkeys((*before, *(checked_host("--alias", each) for each in added))))
    for name in (checked_host("--remove-alias", each) for each in removed):
        if name not in aliases:
            raise InvalidValue("--remove-alias", name, "is not an alias of the masters")
        aliases.remove(name)
    for name in set(aliases).intersection(masters):
        raise InvalidValue("MASTER", name, "cannot also be an alias; see --remove-alias")
    return aliases


def _explain_change(directory: Path, kept: Sequence[str]) -> None:
    click.echo("\nSet up the masters in this order, and give them all the same --set options.")
    if kept:
        click.echo(f"Agents and users learn the new masters when they reach {' or '.join(kept)}.")
    else:
        click.echo("Then run `mesos-py registry restore FILE`, and join each agent again.")
    click.echo(
        f"Send {directory}/USER/defaults.json to each user"
        + (" with a read-only identity." if kept else ".")
    )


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
