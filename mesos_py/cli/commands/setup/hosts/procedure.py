"""The steps of `setup hosts`, from finding the cluster's keys to describing its policy."""

from __future__ import annotations

import contextlib
import json
import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import click

from mesos_py.cli.commands.security.directory import quoted
from mesos_py.cli.commands.setup.hosts import firewalls, ssh, summary
from mesos_py.cli.commands.setup.hosts.admin import Admin
from mesos_py.cli.commands.setup.hosts.inventory import Inventory
from mesos_py.cli.commands.setup.hosts.keys import Keys, borrowing
from mesos_py.cli.commands.setup.hosts.logins import Logins
from mesos_py.cli.commands.setup.hosts.rollout import Rollout
from mesos_py.cli.commands.setup.hosts.survey import Plan, Request, Survey
from mesos_py.cli.output import printable
from mesos_py.errors import InvalidValue, Refused, Unavailable
from mesos_py.security.authority import ADMIN, Authority
from mesos_py.security.directory.cluster import ClusterDirectory
from mesos_py.security.directory.names import CA_DIR
from mesos_py.security.directory.places import ON_MASTER


def set_up(
    request: Request, source: Path, hints: Sequence[str], *, has_archive: bool, dry_run: bool
) -> None:
    """Install the release in `source`. `hints` may know the masters. Raises MesosPyError."""
    given = [*request.hosts, *request.masters]
    with (
        ssh.connections() as connect,
        _keys(request.directory, connect, given, hints, request.new_keys, dry_run) as keys,
    ):
        request = replace(request, directory=keys.directory)
        inventory, admin = Inventory(keys.directory), Admin(keys.directory, request.wait_s)
        _require_admin(request)
        plan = Survey(request, inventory, connect).plan()
        logins, rollout = Logins(request, plan), Rollout(request, plan, inventory, admin, keys)
        _show(plan)
        name = request.release.name
        if request.rollback and not rollout.changes_release:
            if not has_archive:
                raise click.UsageError(f"--rollback needs the older --archive, not {name}")
            click.echo(f"The hosts already run {name}, so there is nothing to roll back.")
        if dry_run:
            rollout.describe()
            logins.describe()
            return
        agents = [each.agent_name for each in plan.targets if "agent" in each.kinds]
        with firewalls.advising(plan, inventory, connect):
            if failed := ", ".join(rollout.run(source)):
                raise Unavailable(f"{failed} failed; fix the cause and repeat the command")
            rollout.publish_masters(connect)
            admin.wait_for_agents(agents)
        if request.new_keys:
            _require_recovery(plan, admin.absent_agents(agents))
        _finish(request, plan, logins, admin, keys)


def forget(
    directory: Path, hosts: Sequence[str], hints: Sequence[str], wait_s: float, *, dry_run: bool
) -> None:
    """Take hosts off the list, and stop trusting their accounts. Raises MesosPyError."""
    with ssh.connections() as connect, _keys(directory, connect, (), hints, False, dry_run) as keys:
        inventory, names = Inventory(keys.directory), []
        for given in hosts:
            if inventory.hosts.pop(name := inventory.name_of(given), None) is None:
                raise InvalidValue("HOST", given, "is not in the cluster's list of hosts")
            if name in ClusterDirectory(keys.directory).master_ids:
                reason = "is a master; first move the master with --masters OTHER"
                raise InvalidValue("HOST", given, reason)
            names.append(name)
        admission = Authority(keys.directory).authorizer().admission
        if admission.groups and admission.hosts and set(admission.hosts) <= set(names):
            raise Refused(
                "nobody could log in afterwards; first name another server with "
                "`sudo mesos-py security admit --login-host HOST`"
            )
        if not dry_run:
            if options := [f"--login-host={each}" for each in names if each in admission.hosts]:
                command = ("security", "admit", str(keys.directory), "--remove", "--apply")
                Admin(keys.directory, wait_s).require(*command, *options)
            inventory.save()
    click.echo(f"{'Would forget' if dry_run else 'Forgot'} {', '.join(hosts)}.")


@contextlib.contextmanager
def _keys(
    directory: Path,
    connect: Callable[[str], ssh.Connection],
    given: Sequence[str],
    hints: Sequence[str],
    is_new: bool,
    dry_run: bool,
) -> Iterator[Keys]:
    if not dry_run:
        with borrowing(Keys(directory, connect, given, is_new=is_new), hints) as keys:
            yield keys
        return
    with tempfile.TemporaryDirectory() as scratch:
        copy = Path(scratch, directory.name)
        if directory.exists():
            shutil.copytree(directory, copy, ignore=shutil.ignore_patterns("*.backup"))
        keys = Keys(copy, connect, given, is_new=is_new)
        keys.borrow(hints)
        yield keys


def _require_admin(request: Request) -> None:
    is_kept = ClusterDirectory.exists(request.directory) and not request.new_keys
    if is_kept and not Authority(request.directory).authorizer().is_administrator(ADMIN):
        raise Refused(
            f"this command needs the identity {ADMIN}, which has lost its rights; on a master, "
            f"run `sudo mesos-py security issue user {ADMIN} --admin`"
        )


def _require_recovery(plan: Plan, absent: Sequence[str]) -> None:
    """Raise Unavailable if the cluster is still incomplete under its new keys."""
    if absent:
        raise Unavailable(
            f"the agents {' '.join(absent)} are cut off; repeat the command now and also name "
            "them, or remove those that no longer exist with `mesos-py gone`"
        )
    facts = [each.facts for each in plan.targets]
    if any(e["agent.joined"] for e in facts) and not any(e.settings("master") for e in facts):
        raise Unavailable(
            "the new master starts no work yet; on that host, run `sudo mesos-py registry restore "
            "FILE`, or without a backup `sudo mesos-py registry accept`"
        )


def _show(plan: Plan) -> None:
    for each in plan.targets:
        daemons = " and ".join(each.kinds) or "no daemon"
        click.echo(printable(f"{each.name}: {daemons}, {each.facts.describe_gpus()}"))


def _finish(request: Request, plan: Plan, logins: Logins, admin: Admin, keys: Keys) -> None:
    """Run the steps that need the whole cluster, and say what its policy is."""
    directory = request.directory
    logins.apply(admin)
    cluster = ClusterDirectory(directory)
    former, agents = cluster.former_issuers(), [each.agent_name for each in plan.targets]
    # An agent that this run has set up has its certificate from a current master.
    if former and not admin.absent_agents(agents):
        for name in former:
            admin.require("security", "revoke", str(directory), name, "--apply")
    admin.require_health()
    click.echo("The cluster is ready.")
    if request.rollback:
        # The older release may lack what `_describe` recommends.
        click.echo(
            f"Use the mesos-py of {request.release.name} from now on; a newer one warns about "
            "versions.\n"
            "Check `mesos-py job status` in two minutes for runs that need your decision."
        )
    else:
        _describe(cluster, admin, keys)
    if former or request.new_keys:
        click.echo("Everyone who uses a laptop must run `mesos-py login` again.")
    # This comes last, because the directory to delete may be the one that this command uses.
    for each in plan.targets:
        if each.facts["keys"] and each.name not in plan.master_ids and keys.save_everywhere():
            keys.remove_from(each.name, each.ssh)


def _describe(cluster: ClusterDirectory, admin: Admin, keys: Keys) -> None:
    roles = json.loads(admin.require("roles", "--json"))
    admission = cluster.authority.authorizer().admission
    click.echo(summary.describe(admission, roles, next(iter(cluster.master_ids))))
    if keys.directory != ON_MASTER:
        click.echo(f"On this machine, use: export MESOS_PY_IDENTITY={quoted(admin.identity)}")
    if keys.is_permanent_copy:
        click.echo(
            f"The masters have the cluster's keys. Delete {quoted(keys.directory / CA_DIR)}, so "
            "that nobody can take them from this machine."
        )
