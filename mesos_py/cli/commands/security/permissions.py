"""`security rights`, `security remove-rights` and `security check`."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from mesos_py.base.exit_codes import Exit
from mesos_py.cli import output
from mesos_py.cli.commands.security import directory as reports
from mesos_py.cli.commands.security.applying import with_apply
from mesos_py.cli.commands.security.directory import (
    DirectoryCommand,
    directory_argument,
    open_authority,
)
from mesos_py.cli.commands.security.logins import accounts_of
from mesos_py.cli.commands.security.selection import Selection, summary, update_defaults
from mesos_py.cli.options import json_option
from mesos_py.cli.output import Column
from mesos_py.errors import InvalidValue, NotFound, Refused
from mesos_py.security.authorization import actions, grants, rights
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.authorizer import with_accounts
from mesos_py.security.logins.names import account_of

if TYPE_CHECKING:
    from mesos_py.security.authority import Authority

_COLUMNS: Final = [
    Column("ACTION", lambda row: row["action"]),
    Column("OBJECTS", lambda row: "ANY" if row["any"] else ",".join(row["objects"])),
    Column("EXCEPT", lambda row: ",".join(row["except"]) or output.NOTHING),
    Column("RULES", lambda row: ",".join(row["rules"]), loose=True),
]


@click.command("rights", cls=DirectoryCommand, short_help="Show what a principal may do.")
@directory_argument
@click.argument("name")
@json_option
def show_rights(directory: Path, name: str, as_json: bool) -> None:
    """List the actions that the policy in DIR allows the principal NAME.

    This includes what rules for ANY principal and the `permissive` setting allow.
    """
    authority = open_authority(directory)
    acls = authority.acls()
    accounts = accounts_of(directory) if account_of(name) else None
    if (
        accounts is None
        and not rights.is_named(acls, name)
        and all(e.principal != name for e in authority.issued())
    ):
        reports.warn(f"{name!r} has no credentials, and no rule names it")
    rows = [
        {
            "action": str(each.action),
            "any": each.objects is None,
            "objects": list(each.objects or ()),
            "except": list(each.excluded),
            "rules": list(each.rules),
        }
        for each in rights.rights_of(acls, name, accounts).values()
    ]
    output.show(rows, _COLUMNS, as_json=as_json, empty=f"{name} has no rights")


@click.command(
    "remove-rights", cls=DirectoryCommand, short_help="Remove some or all rights of a principal."
)
@directory_argument
@click.argument("name")
@click.option(
    "--run-as",
    "users",
    multiple=True,
    metavar="USER",
    help="Rights for this Unix user. Repeatable.",
)
@click.option("--role", "roles", multiple=True, help="Rights in this role. Repeatable.")
@click.option(
    "--reserve",
    is_flag=True,
    help="Reservations and volumes. With --role, only those in that role.",
)
@click.option("--metrics", is_flag=True, help="Reading metrics and the usage of all containers.")
@click.option("--admin", is_flag=True, help="Rights for all objects.")
@with_apply
def remove_rights(
    directory: Path, name: str, *, users: tuple[str, ...], roles: tuple[str, ...], **switches: bool
) -> None:
    """Remove the rights of the principal NAME that the options select, or by default all.

    Its credentials stay valid. Exits with 1 if another rule, such as one for ANY principal, still
    allows a selected right.
    """
    authority, selection = open_authority(directory), Selection.parse(users, roles, **switches)
    with authority.ca.locked():
        before = authority.acls()
        acls = dict(before)
        remaining = _remove(acls, name, selection)
        _require_administrator(authority, name, acls)
        if acls != before:
            with authority.editing_acls() as current:
                current.update(acls)
            # Revoke nothing, but increase the CRL number. Copies of the policy that still grant the
            # rights are then recognized as older.
            authority.ca.revoke(())
            if any(each.principal == name for each in authority.issued()):
                _reset_defaults(authority, name)
    click.echo(f"Remaining rights of {name}: {summary(authority, name)}.")
    if acls != before:
        reports.policy_changed(authority)
    if remaining:
        shown = ", ".join(remaining[:5]) + (", ..." if len(remaining) > 5 else "")
        raise Refused(
            f"{name} still has some of these rights through {shown}; see `security rights`, and "
            "remove the broader right or edit acls.json"
        )


def _remove(acls: dict[str, Any], name: str, selection: Selection) -> list[str]:
    """Remove the selected rights, and return the rules that still allow any of them."""
    selected: dict[str, grants.Grants | None] = {
        **selection.to_remove(name, rights.rights_of(acls, name))
    }
    before = dict(acls)
    is_admin = rights.authorizer_of(acls).is_administrator(name)
    # Both --metrics and --admin grant view_containers. Keep that right if only one of the two
    # options is removed.
    has_metrics = _removed(acls, name, {Action.GET_ENDPOINTS: [actions.METRICS]}) != acls
    if selection.admin and has_metrics and not selection.metrics:
        selected["--admin"] = {each: None for each in Action if each is not Action.VIEW_CONTAINERS}
    elif selection.metrics and is_admin and not selection.admin:
        selected["--metrics"] = {Action.GET_ENDPOINTS: [actions.METRICS]}
    for option, unwanted in (selected or {"": None}).items():
        if not rights.rules_allowing(before, name, unwanted) and (
            _removed(before, name, unwanted) == before
        ):
            reason = f"has no rights that match {option}" if option else "has no rights"
            raise NotFound("principal", name, reason)
        rights.remove_rights(acls, name, unwanted)
    found = (rights.rules_allowing(acls, name, each) for each in selected.values() or [None])
    return list(dict.fromkeys(rule for rules in found for rule in rules))


def _removed(acls: dict[str, Any], name: str, unwanted: grants.Grants | None) -> dict[str, Any]:
    result = dict(acls)
    rights.remove_rights(result, name, unwanted)
    return result


def _require_administrator(authority: Authority, name: str, acls: dict[str, Any]) -> None:
    """Raise Refused if `acls` would remove the rights of the last administrator."""
    was_admin = authority.authorizer().is_administrator(name)
    is_admin = rights.authorizer_of(acls).is_administrator(name)
    if was_admin and not is_admin and not authority.administrators() - {name}:
        raise Refused(
            f"{name} is the last administrator; first add another with `security issue DIR user "
            "NAME --admin`. Nothing was changed"
        )


def _reset_defaults(authority: Authority, name: str) -> None:
    if authority.defaults_of(name) != update_defaults(authority, name, Selection()):
        click.echo(f"Its default role or user changed: copy {authority.directory / name} again.")


@click.command(short_help="Validate a policy, or test a request against it.")
@click.argument("policy", metavar="DIR|FILE", type=click.Path(path_type=Path))
@click.argument("principal", required=False)
@click.argument(
    "action", required=False, metavar="[ACTION]", type=click.Choice(list(map(str, Action)))
)
@click.argument("target", required=False, metavar="[OBJECT]")
def check(policy: Path, principal: str | None, action: str | None, target: str | None) -> int:
    """Validate the ACLs in DIR or FILE, and show whether PRINCIPAL may do ACTION on OBJECT.

    Exits with 1 if the request is denied.
    """
    from mesos_py.config import textfiles
    from mesos_py.security.authorization.acl_file import parse_acl_file
    from mesos_py.security.flags import ACLS_FILE, POLICY_DIR

    path = policy / POLICY_DIR / ACLS_FILE if policy.is_dir() else policy
    authorizer = parse_acl_file(textfiles.read_text("acls", path), str(path))
    if principal is None:
        click.echo("valid")
        return Exit.OK
    if action is None:
        raise click.UsageError("Missing argument 'ACTION'.")
    if (target is None) != (Action(action) in actions.IMPLICIT):
        key = actions.OBJECT_KEY[Action(action)]
        reason = f"is required: one of the action's {key}" if target is None else "is not allowed"
        raise InvalidValue("OBJECT", target or "", reason)
    if account_of(principal):
        authorizer = with_accounts(authorizer, accounts_of(policy))
    allowed, rule = authorizer.decide(principal, Action(action), target)
    click.echo(f"{'allowed' if allowed else 'denied'} (rule: {rule})")
    return Exit.OK if allowed else Exit.NEGATIVE
