"""The command lines of `setup here` and `setup hosts`."""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import click

from mesos_py.cli.commands.security.directory import split
from mesos_py.cli.commands.setup.daemon import flags_class
from mesos_py.cli.commands.setup.host import Host
from mesos_py.cli.commands.setup.hosts import procedure, release, snapshot
from mesos_py.cli.commands.setup.hosts.facts import KINDS
from mesos_py.cli.commands.setup.hosts.ssh import THIS_HOST, checked_destination
from mesos_py.cli.commands.setup.hosts.survey import Request
from mesos_py.cli.commands.setup.options import dry_run_option, wait_option
from mesos_py.cli.commands.setup.service import unit_path
from mesos_py.config.flags import flags_of
from mesos_py.errors import InvalidValue
from mesos_py.security.directory import places

_admit_option: Final = click.option(
    "--admit",
    "groups",
    metavar="GROUP[=ROLE]",
    multiple=True,
    help="Let this Unix group log in, by default with the role GROUP/ACCOUNT. '*' is everyone "
    "who has an account. Repeatable.",
)
_set_option: Final = click.option(
    "--set",
    "assignments",
    metavar="DAEMON.FLAG=VALUE",
    multiple=True,
    help="Set a flag of these hosts' masters or agents, as agent.attributes=rack:a. Repeatable.",
)


@click.command(short_help="Make this server a cluster.")
@_admit_option
@_set_option
@wait_option
@dry_run_option
@click.pass_context
def here(context: click.Context, /, **options: Any) -> None:
    """Install a master and an agent on this server, with its GPUs, and verify the cluster.

    \b
    Examples:
      sudo mesos-py setup here              # for everyone who has an account
      sudo mesos-py setup here --admit lab  # only for the Unix group lab

    The command copies this installation to /opt, and needs no SSH. Run it again to repair or
    upgrade the server, and use `setup hosts` to add others.
    """
    context.invoke(hosts, names=(THIS_HOST,), **options)


@click.command("hosts", short_help="Install, extend or upgrade a cluster over SSH.")
@click.argument("names", metavar="[HOST]...", nargs=-1)
@_admit_option
@click.option(
    "--login-host",
    "login_hosts",
    metavar="HOST",
    multiple=True,
    help="Where people log in. Repeatable.  [default: the masters that are also agents]",
)
@click.option(
    "--masters",
    metavar="HOST,...",
    multiple=True,
    help="The masters, or where to move the only master. One that is not also a HOST gets no "
    "agent.  [default: the first HOST]",
)
@click.option(
    "--zookeeper",
    metavar="DIR",
    default="",
    help="Where ZooKeeper is unpacked on each master. Required once with several masters.",
)
@_set_option
@click.option(
    "--archive",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="The archive from `make dist` to install.  [default: the one that this command is from]",
)
@click.option(
    "--security-dir",
    "directory",
    type=click.Path(file_okay=False, path_type=Path),
    help="The security directory on this machine.  [default: /etc/mesos-py/cluster for root on a "
    "master, else ~/mesos-py-cluster]",
)
@click.option("--rollback", is_flag=True, help="Return the hosts to the older --archive.")
@click.option(
    "--accept-loss",
    is_flag=True,
    help="Roll back even if that loses changes that were made after the upgrade.",
)
@click.option(
    "--new-keys", is_flag=True, help="Replace lost or stolen keys. Every credential stops working."
)
@click.option("--forget", is_flag=True, help="Only remove each HOST from the list of hosts.")
@wait_option
@dry_run_option
def hosts(
    *,
    names: tuple[str, ...],
    groups: tuple[str, ...],
    login_hosts: tuple[str, ...],
    masters: tuple[str, ...],
    zookeeper: str,
    assignments: tuple[str, ...],
    archive: Path | None,
    directory: Path | None,
    rollback: bool,
    accept_loss: bool,
    new_keys: bool,
    forget: bool,
    wait_s: float,
    dry_run: bool,
) -> None:
    """Install this release on each HOST through your own `ssh` and `sudo`, and verify the cluster.

    \b
    Examples:
      mesos-py setup hosts gpu1 gpu2 --admit lab  # gpu1 is also the master
      mesos-py setup hosts admin@gpu3             # add a host
      mesos-py setup hosts --masters gpu3         # move the master
      mesos-py setup hosts                        # finish, repair or upgrade

    Without HOST, the command acts on all hosts of the cluster. Running tasks are not restarted.
    Under `sudo`, it runs `ssh` as the person who typed the command.
    """
    if accept_loss and not rollback:
        raise InvalidValue("--accept-loss", "true", "needs --rollback")
    if new_keys and (rollback or len(split(masters)) > 1):
        raise InvalidValue("--new-keys", "true", "excludes --rollback and several --masters")
    given = [checked_destination("HOST", each) for each in split(names)]
    is_here = given == [THIS_HOST]
    # On a server of a cluster, that cluster is meant unless the caller names a directory.
    hints = [THIS_HOST] if directory is None and any(Host().etc.glob("*.conf")) else []
    if directory is None:
        directory = places.default_directory(is_new_master=is_here and not hints)
    directory = directory.expanduser().absolute()
    if forget:
        changes = groups, login_hosts, masters, zookeeper, assignments, archive, rollback, new_keys
        if not given or any(changes):
            raise InvalidValue("--forget", "true", "needs a HOST, and no option that changes hosts")
        procedure.forget(directory, given, hints, wait_s, dry_run=dry_run)
        return
    with _release(archive, may_copy=is_here) as (wanted, source):
        request = Request(
            hosts=given,
            masters=[checked_destination("--masters", each) for each in split(masters)],
            groups=split(groups),
            login_hosts=split(login_hosts),
            directory=directory,
            release=wanted,
            assignments=_by_daemon(assignments),
            zookeeper=zookeeper and unit_path("--zookeeper", Path(zookeeper)),
            rollback=rollback,
            accept_loss=accept_loss,
            new_keys=new_keys,
            wait_s=wait_s,
        )
        procedure.set_up(request, source, hints, has_archive=bool(archive), dry_run=dry_run)


@contextlib.contextmanager
def _release(archive: Path | None, *, may_copy: bool) -> Iterator[tuple[release.Release, Path]]:
    """Yield the release to install, and its archive or directory."""
    if archive is not None or release.running() is not None or not may_copy:
        yield release.locate(archive)
        return
    with tempfile.TemporaryDirectory() as scratch:
        root = Path(scratch, "mesos-py")
        yield snapshot.build(root), root


def _by_daemon(assignments: Sequence[str]) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {kind: [] for kind in KINDS}
    for each in assignments:
        key, equals, value = each.partition("=")
        kind, _, name = key.replace("_", "-").partition(".")
        if kind not in KINDS or not equals:
            raise InvalidValue("--set", each, "must be master.FLAG=VALUE or agent.FLAG=VALUE")
        if not any(name == flag.name for flag in flags_of(flags_class(kind))):
            raise InvalidValue("--set", key, f"is not a flag of `mesos-py {kind}`")
        found[kind].append(f"{name}={value}")
    return found
