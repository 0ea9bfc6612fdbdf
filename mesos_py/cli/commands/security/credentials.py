"""`security list` and `security revoke`."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from mesos_py.cli import output
from mesos_py.cli.commands.security import directory as reports
from mesos_py.cli.commands.security.applying import connect, with_apply
from mesos_py.cli.commands.security.directory import (
    DirectoryCommand,
    directory_argument,
    open_authority,
)
from mesos_py.cli.commands.security.logins import revoke_account
from mesos_py.cli.options import json_option
from mesos_py.cli.output import Column
from mesos_py.errors import InvalidValue, NotFound
from mesos_py.security.authorization import rights
from mesos_py.security.authorization.actions import Action
from mesos_py.security.joining import members
from mesos_py.security.logins.names import account_of

if TYPE_CHECKING:
    from mesos_py.security.authority import Authority

_COLUMNS: Final = [
    Column("PRINCIPAL", lambda row: row["principal"]),
    Column("KIND", lambda row: row["kind"]),
    Column("STATE", lambda row: row["state"]),
    Column("EXPIRES", lambda row: (row["expires"] or output.NOTHING)[:10]),
    Column("ID", lambda row: row["id"]),
    Column("HOSTS", lambda row: ",".join(row["hosts"]) or output.NOTHING, loose=True),
]


@click.command(cls=DirectoryCommand, short_help="Revoke a principal's certificates and tokens.")
@directory_argument
@click.argument("name")
@click.option("--id", "only", help="Revoke only this credential; see `security list`.")
@click.option("--force", is_flag=True, help="Revoke agents/HOST or @ACCOUNT without a lookup.")
@with_apply
def revoke(directory: Path, name: str, only: str | None, force: bool = False) -> None:
    """Revoke the certificates and tokens of the principal NAME.

    Daemons close the principal's connections. With its last credential, it also loses
    register_frameworks, so its jobs launch no more tasks. Its other rights remain until
    `remove-rights`, or until `issue` uses the name again.

    In a cluster from `mesos-py setup`, NAME can also be @ACCOUNT for a Unix account, agents/HOST,
    masters/HOST, or join/agents for the join tokens.
    """
    authority = open_authority(directory)
    if name.startswith(members.AGENT_PREFIX):
        if only is not None:
            raise InvalidValue("--id", only, "does not apply to a joined agent")
        _revoke_agent(authority, name.removeprefix(members.AGENT_PREFIX).lower(), force=force)
        return
    if (account := account_of(name)) is not None:
        if only is not None:
            raise InvalidValue("--id", only, "does not apply to a Unix account")
        revoke_account(authority, account, force=force)
        return
    if force:
        raise InvalidValue("--force", name, "applies only to agents/HOST and @ACCOUNT")
    _revoke_issued(authority, name, only)


def _revoke_issued(authority: Authority, name: str, only: str | None) -> None:
    is_recorded = any(each.principal == name for each in authority.issued())
    is_managed = bool(authority.ca.state().master_ids)
    if is_managed and not is_recorded and not rights.is_named(authority.acls(), name):
        reason = (
            "has no certificate or token; name a machine as agents/HOST or masters/HOST, and a "
            "Unix account as @ACCOUNT"
        )
        raise NotFound("principal", name, reason)
    for each in (revoked := authority.revoke(name, only)):
        click.echo(f"Revoked {each.kind} {each.id} of {name}.")
    if not revoked:
        click.echo(f"Revoked the certificates of {name}, which another master has issued.")
    # Only warn if no administrator is left. Revoking a stolen credential must always succeed, even
    # if the ACLs are damaged.
    with contextlib.suppress(InvalidValue):
        if authority.authorizer().is_administrator(name):
            reports.warn_of_lockout(authority)
    is_valid = any(each.principal == name and each.is_valid for each in authority.issued())
    if authority.is_revoked(name):
        _withdraw_roles(authority, name)
    if not is_valid and (authority.directory / name / "master.conf").exists():
        reports.warn(f"agents will refuse to send logs to the masters until {name} is reissued")
    if name.startswith(members.ISSUER_PREFIX):
        reports.warn(
            "agents whose certificate this issuer signed must join again, with a token from "
            "`mesos-py setup token --replace`"
        )
    reports.policy_changed(authority)


def _revoke_agent(authority: Authority, host: str, *, force: bool) -> None:
    from mesos_py.security.directory.cluster import ClusterDirectory

    cluster = ClusterDirectory(authority.directory)
    if not force:
        # Check the name with the master, because the directory has no record of joined agents.
        # Otherwise revoking a mistyped name would appear to work.
        with connect(authority.directory, None) as client:
            if all(each.agent_info.hostname != host for each in client.agents()):
                raise NotFound(
                    "agent", host, "is not in `mesos-py agents`; --force revokes it anyway"
                )
    cluster.revoke_agent(host)
    click.echo(f"Revoked the certificates of the agent {host}.")
    valid = {each.principal for each in authority.issued() if each.is_valid}
    for name in sorted(valid & {members.JOIN, members.REPLACE}):
        reports.warn(f"a host that kept its token can join again, unless you also revoke {name}")
    reports.policy_changed(authority)


def _withdraw_roles(authority: Authority, name: str) -> None:
    """Remove a principal's right to register frameworks, so that its jobs launch no more tasks.

    Revoking credentials is not enough, because stored jobs run without them.
    """
    action = Action.REGISTER_FRAMEWORKS
    try:
        with authority.ca.locked():
            acls = authority.acls()
            rules = {str(action): acls.get(action, [])}
            rights.remove_rights(rules, name)
            # Keep the last administrator's rights, or the master would refuse the whole policy,
            # including the revocation.
            locks_out = (
                rights.authorizer_of(acls).is_administrator(name)
                and not rights.authorizer_of(acls | rules).has_administrator()
            )
            if rules[action] != acls.get(action, []) and not locks_out:
                with authority.editing_acls() as acls:
                    acls.update(rules)
                click.echo(f"Removed {action} from {name}, so its jobs launch no more tasks.")
        if (left := rights.rights_of(acls, name).get(action)) is None:
            return
        why = f"allowed by {', '.join(left.rules)}"
    except InvalidValue as error:
        why = error.message
    reports.warn(f"any jobs of {name} can still launch tasks ({why}); use `mesos-py job stop`")


@click.command("list", cls=DirectoryCommand, short_help="List the issued certificates and tokens.")
@directory_argument
@json_option
def list_issued(directory: Path, as_json: bool) -> None:
    """List the certificates and tokens that were issued from DIR."""
    rows = []
    for each in open_authority(directory).issued():
        rows.append(
            {
                "principal": each.principal,
                "kind": each.kind,
                "id": each.id,
                "state": "revoked" if each.revoked else "valid" if each.is_valid else "expired",
                "expires": None if each.expires is None else each.expires.isoformat(),
                "hosts": list(each.hosts),
            }
        )
    output.show(rows, _COLUMNS, as_json=as_json, empty="nothing was issued")
