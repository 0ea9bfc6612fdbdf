"""The command line of `setup hosts`."""

from __future__ import annotations

import contextlib
import functools
import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import click

from mesos_py.cli.commands.security.directory import quoted, split
from mesos_py.cli.commands.setup.daemon import flags_class
from mesos_py.cli.commands.setup.hosts import firewalls, release
from mesos_py.cli.commands.setup.hosts.admin import Admin
from mesos_py.cli.commands.setup.hosts.facts import KINDS
from mesos_py.cli.commands.setup.hosts.inventory import Inventory
from mesos_py.cli.commands.setup.hosts.logins import Logins
from mesos_py.cli.commands.setup.hosts.rollout import Rollout
from mesos_py.cli.commands.setup.hosts.ssh import Connection, checked_destination
from mesos_py.cli.commands.setup.hosts.survey import Plan, Request, Survey, report
from mesos_py.cli.commands.setup.options import dry_run_option, wait_option
from mesos_py.cli.commands.setup.service import unit_path
from mesos_py.cli.output import printable
from mesos_py.config.flags import flags_of
from mesos_py.errors import InvalidValue, Unavailable
from mesos_py.security.directory.cluster import ClusterDirectory


@click.command("hosts", short_help="Install or upgrade a cluster over SSH.")
@click.argument("hosts", metavar="[HOST]...", nargs=-1)
@click.option(
    "--admit",
    "groups",
    metavar="GROUP[=ROLE]",
    multiple=True,
    help="Let this Unix group log in, by default with the role GROUP/ACCOUNT. Repeatable.",
)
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
    help="The masters. One that is not also a HOST gets no agent.  [default: the first HOST]",
)
@click.option(
    "--zookeeper",
    metavar="DIR",
    default="",
    help="Where ZooKeeper is unpacked on each master. Required once with several masters.",
)
@click.option(
    "--set",
    "assignments",
    metavar="DAEMON.FLAG=VALUE",
    multiple=True,
    help="Set a flag of these hosts' masters or agents, as agent.attributes=rack:a. Repeatable.",
)
@click.option(
    "--archive",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="The archive from `make dist` to install.  [default: the one that this command is from]",
)
@click.option(
    "--security-dir",
    "directory",
    type=click.Path(file_okay=False, path_type=Path),
    default="~/mesos-py-cluster",
    show_default=True,
    help="The directory on this machine for the cluster's keys, policy and list of hosts.",
)
@click.option("--rollback", is_flag=True, help="Return the hosts to the older --archive.")
@click.option(
    "--accept-loss",
    is_flag=True,
    help="Roll back even if that loses changes that were made after the upgrade.",
)
@click.option("--forget", is_flag=True, help="Only remove each HOST from the list of hosts.")
@wait_option
@dry_run_option
def command(
    *,
    hosts: tuple[str, ...],
    groups: tuple[str, ...],
    login_hosts: tuple[str, ...],
    masters: tuple[str, ...],
    zookeeper: str,
    assignments: tuple[str, ...],
    archive: Path | None,
    directory: Path,
    rollback: bool,
    accept_loss: bool,
    forget: bool,
    wait_s: float,
    dry_run: bool,
) -> None:
    """Install this release on each HOST through your own `ssh` and `sudo`, and verify the cluster.

    \b
    Examples:
      mesos-py setup hosts gpu1 gpu2 --admit lab  # gpu1 is also the master
      mesos-py setup hosts admin@gpu3             # add a host
      mesos-py setup hosts                        # finish, repair or upgrade

    Without HOST, the command acts on all hosts that it knows. Running tasks are not restarted.
    """
    directory = directory.expanduser()
    if accept_loss and not rollback:
        raise InvalidValue("--accept-loss", "true", "needs --rollback")
    inventory = Inventory(directory)
    if forget:
        if not hosts or any(
            (groups, login_hosts, masters, zookeeper, assignments, archive, rollback)
        ):
            raise InvalidValue("--forget", "true", "needs a HOST, and no option that changes hosts")
        _forget(directory, inventory, hosts, dry_run=dry_run)
        return
    wanted, source = release.locate(archive)
    request = Request(
        hosts=[checked_destination("HOST", each) for each in split(hosts)],
        masters=[checked_destination("--masters", each) for each in split(masters)],
        directory=directory,
        release=wanted,
        assignments=_by_daemon(assignments),
        zookeeper=zookeeper and unit_path("--zookeeper", Path(zookeeper)),
        rollback=rollback,
        accept_loss=accept_loss,
        wait_s=wait_s,
    )
    admin = Admin(directory, wait_s)
    with _connections() as connect:
        plan = Survey(request, inventory, connect).plan()
        logins = Logins(directory, plan, split(groups), split(login_hosts))
        _show(plan, request)
        rollout = Rollout(request, plan, inventory, admin)
        if rollback and not rollout.changes_release:
            if archive is None:
                raise click.UsageError(f"--rollback needs the older --archive, not {wanted.name}")
            click.echo(f"The hosts already run {wanted.name}, so there is nothing to roll back.")
        if dry_run:
            rollout.describe()
            logins.describe()
            return
        with firewalls.advising(plan, inventory, connect):
            if failed := ", ".join(rollout.run(source)):
                raise Unavailable(f"{failed} failed; fix the cause and repeat the command")
            admin.wait_for_agents([t.agent_name for t in plan.targets if "agent" in t.kinds])
    _finish(admin, logins)
    if rollback:
        click.echo(
            f"Use the mesos-py of {wanted.name} from now on; a newer one warns about versions.\n"
            "Check `mesos-py job status` in two minutes for runs that need your decision."
        )


def _finish(admin: Admin, logins: Logins) -> None:
    """Run the steps that need the whole cluster, as its administrator."""
    logins.apply(admin)
    admin.require_health()
    click.echo(
        f"The cluster is ready. Act as admin: export MESOS_PY_IDENTITY={quoted(admin.identity)}"
    )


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


@contextlib.contextmanager
def _connections() -> Iterator[Callable[[str], Connection]]:
    if shutil.which("ssh") is None:
        raise Unavailable("ssh is not on PATH; install OpenSSH's client")
    # TMPDIR can be too long for the path of a socket.
    with tempfile.TemporaryDirectory(dir="/tmp") as sockets, contextlib.ExitStack() as stack:

        @functools.cache
        def connect(destination: str) -> Connection:
            path = Path(tempfile.mkdtemp(dir=sockets), "ssh")
            return stack.enter_context(contextlib.closing(Connection(destination, path)))

        yield connect


def _show(plan: Plan, request: Request) -> None:
    for each in plan.targets:
        click.echo(
            printable(f"{each.name}: {' and '.join(each.kinds)}, {each.facts.describe_gpus()}")
        )
        if "agent" in each.kinds and (text := each.facts.gpu_warning(request.assignments["agent"])):
            report(each.name, f"warning: {text}; see docs/guides/gpus.md")


def _forget(
    directory: Path, inventory: Inventory, hosts: tuple[str, ...], *, dry_run: bool
) -> None:
    for given in split(hosts):
        if inventory.hosts.pop(name := inventory.name_of(given), None) is None:
            raise InvalidValue("HOST", given, "is not in the cluster's list of hosts")
        if name in ClusterDirectory(directory).master_ids:
            raise InvalidValue("HOST", given, "is a master; see docs/operations/zookeeper.md")
    if not dry_run:
        inventory.save()
    click.echo(f"{'Would forget' if dry_run else 'Forgot'} {', '.join(hosts)}.")
