"""`security admit`, and the revocation of Unix accounts."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from mesos_py.cli.commands.security import directory as reports
from mesos_py.cli.commands.security.applying import connect, with_apply
from mesos_py.cli.commands.security.directory import (
    DirectoryCommand,
    directory_argument,
    open_authority,
    split,
)
from mesos_py.cli.options import DURATION
from mesos_py.config import fields
from mesos_py.config.types import duration_text
from mesos_py.errors import InvalidValue, NotFound
from mesos_py.security.logins import admission
from mesos_py.security.logins.admission import Admission
from mesos_py.security.logins.names import PREFIX, checked_account

if TYPE_CHECKING:
    from mesos_py.security.authority import Authority


@click.command(cls=DirectoryCommand, short_help="Let the members of Unix groups log in.")
@directory_argument
@click.argument("groups", metavar="[GROUP[=ROLE]]...", nargs=-1)
@click.option(
    "--login-host",
    "hosts",
    metavar="HOST",
    multiple=True,
    help="Trust the accounts of this agent's host. Repeatable.",
)
@click.option("--remove", is_flag=True, help="Remove these groups and hosts instead.")
@click.option(
    "--valid-for",
    "lifetime_s",
    type=DURATION,
    help="Lifetime of the certificates, from 10s to 7d.  [default: 24h]",
)
@click.option(
    "--deny-gpus/--allow-gpus",
    "denies_gpus",
    default=None,
    help="Deny the GPUs to the members' logins and cron jobs on all agents, or allow them again.",
)
@with_apply
def admit(
    directory: Path,
    groups: tuple[str, ...],
    hosts: tuple[str, ...],
    remove: bool,
    lifetime_s: float | None,
    denies_gpus: bool | None,
) -> None:
    """Let the members of each GROUP log in on the login hosts, and show who is admitted.

    \b
    Examples:
      sudo mesos-py security admit lab --login-host gpu1
      sudo mesos-py security admit vision=vision 'guests=lab/{user}'
      sudo mesos-py security admit @ann  # undo `security revoke @ann`

    Without ROLE, each member gets the role GROUP/ACCOUNT, so the limits of the role GROUP apply
    to all members. The GROUP '*' is everyone who has an account, with the role lab/ACCOUNT.
    """
    authority = open_authority(directory)
    with authority.ca.locked():
        old = authority.authorizer().admission
        new = (_without if remove else extended)(old, split(groups), split(hosts))
        if lifetime_s is not None:
            if not admission.MIN_LIFETIME_S <= lifetime_s <= admission.MAX_LIFETIME_S:
                raise InvalidValue(
                    "--valid-for", f"{lifetime_s:.0f}s", "must be between 10s and 7d"
                )
            new = replace(new, lifetime_s=round(lifetime_s))
        if denies_gpus is not None:
            new = replace(new, denies_gpus=denies_gpus)
        if new != old:
            authority.set_admission(new)
    click.echo(describe(new))
    if new != old:
        reports.policy_changed(authority)


def extended(old: Admission, entries: Sequence[str], hosts: Sequence[str]) -> Admission:
    """Add login hosts, and entries of the form GROUP[=ROLE] or @ACCOUNT. Raises InvalidValue."""
    from mesos_py.security.directory.names import checked_host

    groups, revoked = dict(old.groups), list(old.revoked)
    for entry in entries:
        group, has_role, role = map(str.strip, entry.partition("="))
        if entry.startswith(PREFIX):
            if entry[1:] not in revoked:
                raise InvalidValue("GROUP", entry, "is not a revoked account; name a Unix group")
            revoked.remove(entry[1:])
        else:
            role = role if has_role else groups.get(group, admission.default_role(group))
            groups[fields.name("GROUP", group)] = admission.checked_role("ROLE", role)
    named = dict.fromkeys((*old.hosts, *(checked_host("--login-host", each) for each in hosts)))
    if entries and not named:
        raise InvalidValue("--login-host", "", "is required, because the cluster has no login host")
    return replace(old, hosts=tuple(named), groups=groups, revoked=tuple(revoked))


def _without(old: Admission, groups: Sequence[str], hosts: Sequence[str]) -> Admission:
    hosts = [each.lower() for each in hosts]
    if not (groups or hosts):
        raise InvalidValue("--remove", "true", "requires a GROUP or --login-host")
    for field, given, known in (("GROUP", groups, old.groups), ("--login-host", hosts, old.hosts)):
        for each in sorted(set(given).difference(known)):
            raise InvalidValue(field, each, f"is not admitted ({', '.join(known) or 'none is'})")
    return replace(
        old,
        hosts=tuple(each for each in old.hosts if each not in hosts),
        groups={group: role for group, role in old.groups.items() if group not in groups},
    )


def describe(found: Admission) -> str:
    """Say who may log in, and where."""
    groups = (f"{group} (role {role})" for group, role in found.groups.items())
    lines = [f"Admitted groups: {', '.join(groups) or 'none'}."]
    lines.append(f"Login hosts: {', '.join(found.hosts) or 'none'}.")
    lines.append(f"Certificates are valid for {duration_text(found.lifetime_s)}.")
    if found.denies_gpus:
        lines.append("Members can use the GPUs only in tasks.")
    if found.revoked:
        lines.append(f"Revoked accounts: {', '.join(found.revoked)}.")
    return "\n".join(lines)


def revoke_account(authority: Authority, name: str, *, force: bool) -> None:
    """Shut out a Unix account, whatever its groups. Raises MesosPyError."""
    checked_account("NAME", name)
    if not force and name not in accounts_of(authority.directory):
        raise NotFound("account", name, "has never logged in; --force revokes it anyway")
    with authority.ca.locked():
        old = authority.authorizer().admission
        authority.set_admission(replace(old, revoked=sorted({*old.revoked, name})))
    click.echo(f"Revoked the account {name}. `mesos-py doctor` lists any work that it still runs.")
    reports.policy_changed(authority)


def accounts_of(directory: Path) -> dict[str, Sequence[str]]:
    """Ask the leader for the groups of each account, which the directory does not record."""
    with connect(directory, None) as client:
        return {each.name: each.groups for each in client.security_policy().revision.accounts}
