"""`security list` and `security revoke`."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from mesos_py.cli import output
from mesos_py.cli.commands.security import directory as reports
from mesos_py.cli.commands.security.applying import with_apply
from mesos_py.cli.commands.security.directory import directory_argument, open_authority
from mesos_py.cli.options import json_option
from mesos_py.cli.output import Column
from mesos_py.errors import InvalidValue
from mesos_py.security.authorization import rights
from mesos_py.security.authorization.actions import Action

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


@click.command(short_help="Revoke a principal's certificates and tokens.")
@directory_argument
@click.argument("name")
@click.option("--id", "only", help="Revoke only this credential; see `security list`.")
@with_apply
def revoke(directory: Path, name: str, only: str | None) -> None:
    """Revoke the certificates and tokens of the principal NAME.

    Daemons close the principal's connections. With its last credential, it also loses
    register_frameworks, so its jobs launch no more tasks. Its other rights remain until
    `remove-rights`, or until `issue` uses the name again.
    """
    authority = open_authority(directory)
    for each in authority.revoke(name, only):
        click.echo(f"Revoked {each.kind} {each.id} of {name}.")
    # Only a warning, because a stolen credential must be revocable, even with damaged ACLs.
    with contextlib.suppress(InvalidValue):
        if authority.authorizer().is_administrator(name):
            reports.warn_of_lockout(authority)
    is_valid = any(each.principal == name and each.is_valid for each in authority.issued())
    if authority.is_revoked(name):
        _withdraw_roles(authority, name)
    if not is_valid and (authority.directory / name / "master.conf").exists():
        reports.warn(f"agents will refuse to send logs to the masters until {name} is reissued")
    reports.policy_changed(authority)


def _withdraw_roles(authority: Authority, name: str) -> None:
    """Keep the principal's jobs, which need no credential, from launching tasks."""
    action = Action.REGISTER_FRAMEWORKS
    try:
        with authority.ca.locked():
            acls = authority.acls()
            rules = {str(action): acls.get(action, [])}
            rights.remove_rights(rules, name)
            # A master refuses a policy without an administrator, and the revocation with it.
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


@click.command("list", short_help="List the issued certificates and tokens.")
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
