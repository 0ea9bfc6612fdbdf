"""`security init` and `security issue`."""

from __future__ import annotations

import datetime
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from mesos_py.base.ids import check_role
from mesos_py.cli.commands.security import directory as reports
from mesos_py.cli.commands.security.applying import with_apply
from mesos_py.cli.commands.security.directory import (
    DirectoryCommand,
    directory_argument,
    open_authority,
    quoted,
    split,
)
from mesos_py.cli.commands.security.selection import Selection, summary, update_defaults
from mesos_py.errors import InvalidValue, Refused
from mesos_py.security.authorization import grants, rights
from mesos_py.security.authorization.actions import Action
from mesos_py.security.defaults import Defaults
from mesos_py.security.directory.names import check_wildcards, checked_hosts, checked_master
from mesos_py.security.joining import members

if TYPE_CHECKING:
    from mesos_py.security.authority import Authority

_MASTER_METAVAR: Final = "HOST:PORT[,...]|zk[+tls]://..."
_days: Final = click.option(
    "--days",
    type=click.IntRange(1, 3649),
    default=365,
    show_default=True,
    help="Validity of the new credentials.",
)


@click.command(short_help="Create a CA, a policy and the first identities.")
@directory_argument
@click.argument("more_hosts", metavar="", nargs=-1)
@click.option(
    "--host",
    "hosts",
    multiple=True,
    required=True,
    metavar="NAME...",
    help="Host names or IP addresses of the masters.",
)
@click.option(
    "--master",
    metavar=_MASTER_METAVAR,
    help="Where agents and clients find the masters.  [default: port 5060 on each --host]",
)
@_days
def init(
    directory: Path,
    more_hosts: tuple[str, ...],
    hosts: tuple[str, ...],
    master: str | None,
    days: int,
) -> None:
    """Create a certificate authority, a default-deny policy, and master and admin identities."""
    from mesos_py.security.authority import ADMIN, MASTER, Authority

    all_hosts = split((*hosts, *more_hosts))
    root = Authority.create(directory, all_hosts, datetime.timedelta(days=days), master).directory
    click.echo(
        f"Created {root}. Keep it private: ca/ can issue any identity.\n\n"
        f"Start a master:  mesos-py master --config {quoted(root / MASTER / 'master.conf')}\n"
        f"Add an agent:    mesos-py security issue {quoted(root)} agent HOSTNAME\n"
        f"Add a user:      mesos-py security issue {quoted(root)} user NAME --run-as USER\n"
        f"Act as admin:    export MESOS_PY_IDENTITY={quoted(root / ADMIN)}"
    )


@click.command(cls=DirectoryCommand, short_help="Add or renew an agent, master or user.")
@directory_argument
@click.argument("kind", type=click.Choice(["agent", "master", "user"]))
@click.argument("name")
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="NAME",
    help="Host name or IP address to serve TLS on. Repeatable.  [default: as before, or NAME for "
    "a new daemon]",
)
@click.option(
    "--run-as",
    "users",
    multiple=True,
    metavar="USER",
    help="Allow tasks as this Unix user. Repeatable; the first becomes the default.",
)
@click.option(
    "--role",
    "roles",
    multiple=True,
    help="Allow frameworks in this role. Repeatable; the first becomes the default.  "
    "[default for a principal without a role: NAME in a cluster from `setup`, else *]",
)
@click.option("--reserve", is_flag=True, help="Allow reserving any resource in the given roles.")
@click.option(
    "--metrics", is_flag=True, help="Allow reading metrics and the usage of all containers."
)
@click.option("--admin", is_flag=True, help="Allow everything.")
@click.option("--token", is_flag=True, help="Issue a token for HTTP clients, not a certificate.")
@click.option(
    "--master",
    metavar=_MASTER_METAVAR,
    help="Change the masters' address in this and later identities.  [default: as before]",
)
@_days
@with_apply
def issue(
    directory: Path,
    kind: str,
    name: str,
    *,
    hosts: tuple[str, ...],
    users: tuple[str, ...],
    roles: tuple[str, ...],
    token: bool,
    master: str | None,
    days: int,
    **switches: bool,
) -> None:
    """Write credentials for the principal NAME to DIR/NAME, and add its rules to the policy.

    Running it again renews the credentials and keeps the rights. The old credentials stay valid
    until they expire or are revoked. If all of them were revoked, NAME gets only the rights that
    this command asks for.
    """
    authority, lifetime = open_authority(directory), datetime.timedelta(days=days)
    _check_options(kind, {"run-as": users, "role": roles, "token": token, **switches})
    asked = Selection.parse(users, roles, **switches)
    is_tenant = _is_tenant(authority, name, adds_role=bool(asked.roles))
    if authority.ca.state().master_ids:
        asked = _for_managed_cluster(name, asked, is_tenant=is_tenant)
    wanted = grants.AGENT if kind == "agent" else asked.to_grant(name, is_tenant=is_tenant)
    _require_kind(authority, name, kind)
    served = _hosts_to_serve(authority, kind, name, split(hosts), token=token)
    lost_hosts = [each for each in authority.hosts_of(name) if each not in served]
    if master is not None:
        checked_master(master)
    if not token:
        authority.check_lifetime(lifetime)
    with authority.ca.locked():
        had_rules = rights.is_named(authority.acls(), name)
        # Remove a revoked principal's rights first, so that a crash cannot leave a new credential
        # with the old rights.
        if dropped := had_rules and authority.is_revoked(name):
            with authority.editing_acls() as acls:
                rights.remove_rights(acls, name)
        if master is not None:
            authority.set_master(master)
        if kind != "user":
            created = authority.issue_daemon(kind, name, served, lifetime)
        elif token:
            created = authority.issue_token(name, lifetime)
        else:
            created = authority.issue_certificate(name, served, lifetime)
        overriding = authority.grant(name, wanted)
        before, after = authority.defaults_of(name), update_defaults(authority, name, asked)
    click.echo(f"Wrote {created}.")
    _report_new_defaults(Defaults() if dropped else before, after)
    if lost_hosts:
        reports.warn(
            f"the new certificate is not valid for {', '.join(lost_hosts)}; --host replaces the "
            "list, so name every host that uses this identity"
        )
    if kind == "user":
        _report_user(authority, name, had_rules=had_rules, dropped=dropped)
    else:
        _report_daemon(created / f"{kind}.conf", master)
    if wanted or token or dropped:
        reports.policy_changed(authority)
    if overriding:
        raise Refused(f"earlier rules deny some of the new permissions: {', '.join(overriding)}")


def _for_managed_cluster(name: str, asked: Selection, *, is_tenant: bool) -> Selection:
    """Adjust the requested rights for a cluster that `mesos-py setup` created.

    By default, a new tenant gets a role of its own, and thereby its own fair share.
    """
    if name == members.MASTER:
        # Reserve this name. Every master can issue certificates for it, so every master would gain
        # the rights that are granted to the name.
        raise InvalidValue("name", name, "is reserved; use `mesos-py setup token --master HOST`")
    if asked.users and not (asked.roles or asked.admin or is_tenant):
        return asked._replace(roles=[check_role("name", name)])
    return asked


def _is_tenant(authority: Authority, name: str, *, adds_role: bool) -> bool:
    """Return whether the principal already has the rights that this command does not add.

    A tenant needs both a role and a Unix user. If the command adds a role, check for the right to
    run tasks as a user. Otherwise check for the right to a role.
    """
    action = Action.RUN_TASKS if adds_role else Action.REGISTER_FRAMEWORKS
    is_named = rights.is_named({action: authority.acls().get(action, [])}, name)
    return is_named and not authority.is_revoked(name)


def _check_options(kind: str, user_options: Mapping[str, object]) -> None:
    for option, given in user_options.items():
        if given and kind != "user":
            raise InvalidValue(f"--{option}", kind, "applies only to users")


def _hosts_to_serve(
    authority: Authority, kind: str, name: str, hosts: list[str], *, token: bool
) -> list[str]:
    if token and hosts:
        raise InvalidValue("--host", hosts[0], "needs a certificate, so it excludes --token")
    check_wildcards(hosts)
    return checked_hosts(hosts or authority.hosts_of(name) or ([] if kind == "user" else [name]))


def _report_new_defaults(before: Defaults, after: Defaults) -> None:
    for what, option, old, new in (
        ("role", "--role", before.role, after.role),
        ("user", "--run-as", before.user, after.user),
    ):
        if old and new and old != new:
            reports.warn(
                f"the default {what} changed from {old!r} to {new!r}; to change it back, repeat "
                f"the command with {option} {old!r}"
            )


def _report_user(authority: Authority, name: str, *, had_rules: bool, dropped: bool) -> None:
    if dropped:
        click.echo(f"All credentials of {name} had been revoked, so its old rights were removed.")
        reports.warn_of_lockout(authority)
    elif had_rules:
        click.echo(f"{name} keeps its earlier rights.")
    defaults = authority.defaults_of(name).as_dict()
    described = "; ".join(f"{key} {value}" for key, value in defaults.items())
    click.echo(f"Rights: {summary(authority, name)}.\nDefaults: {described or 'none'}.")
    click.echo(f"Use it with: export MESOS_PY_IDENTITY={quoted(authority.directory / name)}")


def _report_daemon(config: Path, master: str | None) -> None:
    click.echo(f"Copy it to the host, following links, and pass {config.name} to --config.")
    if master is not None and master.strip() not in config.read_text(errors="replace"):
        reports.warn(f"{config} does not name {master}; check its addresses")


def _require_kind(authority: Authority, name: str, kind: str) -> None:
    """Refuse to reuse a name for another kind, which would share its permissions."""
    authority.hosts_of(name)
    directory = authority.directory / name
    if directory.exists():
        daemons = (each for each in ("master", "agent") if (directory / f"{each}.conf").exists())
        if (existing := next(daemons, "user")) != kind:
            raise InvalidValue("name", name, f"is already used for the kind {existing!r}")
