"""`security apply`, `fetch` and `status`, and the --apply option of the other commands."""

from __future__ import annotations

import contextlib
import datetime
import functools
import os
import time
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from mesos_py.base.exit_codes import Exit
from mesos_py.base.local_hosts import agent_name
from mesos_py.cli import output
from mesos_py.cli.commands.cluster.agents import policy as policy_text
from mesos_py.cli.commands.security.directory import (
    APPLIES,
    IS_DEFAULT,
    DirectoryCommand,
    directory_argument,
    warn,
)
from mesos_py.cli.options import DURATION, json_option, master_option, with_master
from mesos_py.cli.output import Row
from mesos_py.errors import Conflict, InvalidValue, MesosPyError, NotFound
from mesos_py.security.directory import places
from mesos_py.security.logins import lookup

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.security.policy.contents import PolicyText
    from mesos_py.security.policy.directory import PolicyDirectory
    from mesos_py.v1.security_pb2 import Summary

_POLL_S: Final = 0.2
# How long to wait for disconnected agents. The wait is short, as a revoked agent never returns.
_RECONNECT_S: Final = 10.0
_MAX_LISTED: Final = 20
_wait_option: Final = click.option(
    "--wait",
    "wait_s",
    type=DURATION,
    default="30s",
    show_default=True,
    help="How long to wait for the connected agents to enforce an applied policy.",
)


def with_apply(function: Callable[..., None]) -> Callable[..., int]:
    """Decorate a command that changes DIR/policy, to add --apply."""

    @click.option(
        "--apply", "applies", is_flag=True, help="Also run `security apply`. Implied without DIR."
    )
    @_wait_option
    @functools.wraps(function)
    def command(directory: Path, *, applies: bool, wait_s: float, **options: Any) -> int:
        context = click.get_current_context()
        if context.meta.get(IS_DEFAULT):
            applies = True
            _catch_up(directory)
        given = context.get_parameter_source("wait_s") is click.core.ParameterSource.COMMANDLINE
        if given and not applies:
            raise InvalidValue("--wait", f"{wait_s:g}s", "requires --apply")
        context.meta[APPLIES] = applies
        with _policy_in(directory).recording():
            function(directory, **options)
        if not applies:
            return Exit.OK
        try:
            return _apply(directory, None, wait_s)
        except MesosPyError:
            warn(f"the change is saved in {directory}, but is not in effect")
            raise

    return command


def _catch_up(directory: Path) -> None:
    """Fetch the cluster's policy if it was changed from another copy of the directory."""
    files = _policy_in(directory)
    # A revocation must be saved even while the master is down.
    with contextlib.suppress(MesosPyError), connect(directory, None) as client:
        in_force = _text_of(client.security_policy())
        if files.unknown_parts(in_force, files.read(validate=False)):
            kept = ", ".join(map(str, files.replace(in_force)))
            click.echo(f"Fetched a policy that was applied elsewhere. The old files are {kept}.")


@click.command(cls=DirectoryCommand, short_help="Send DIR/policy to the cluster.")
@directory_argument
@master_option
@_wait_option
@click.option("--force", is_flag=True, help="Overwrite changes that DIR lacks.")
def apply(directory: Path, master: str | None, wait_s: float, *, force: bool) -> int:
    """Apply the policy in DIR to the leader, which stores it and sends it to all daemons.

    Logs in as DIR/admin unless an identity is given. Exits with 5 if a connected agent does not
    enforce the policy in time.
    """
    return _apply(directory, master, wait_s, force=force)


def _apply(directory: Path, master: str | None, wait_s: float, *, force: bool = False) -> int:
    files = _policy_in(directory)
    text = files.read()
    with connect(directory, master) as client:
        # Remember the connected agents, to wait for them even if the new policy disconnects them.
        # That happens at the end of a CA rotation, for example.
        expected = {row["id"] for row in _agents(client) if row["state"] == "connected"}
        summary = _replace(client, directory, text, force=force)
        files.remember(text)
        # Nothing has changed if the leader reads this directory and has already loaded the edits.
        changed = f"changed {', '.join(summary.changed)}" if summary.changed else "already loaded"
        click.echo(f"The leader enforces policy version {summary.revision.version} ({changed}).")
        started_s = time.monotonic()
        while _pending(agents := _agents(client), expected):
            if (waited_s := time.monotonic() - started_s) >= wait_s:
                break
            if waited_s >= _RECONNECT_S:
                expected.clear()
            time.sleep(_POLL_S)
    behind = [row for row in agents if not _is_current(row)]
    click.echo(f"{len(agents) - len(behind)} of {len(agents)} agents enforce it.")
    for line in _describe(behind):
        warn(line)
    return Exit.INCOMPLETE if any(row["state"] == "connected" for row in behind) else Exit.OK


def _replace(
    client: OperatorClient, directory: Path, text: PolicyText, *, force: bool, attempts: int = 3
) -> Summary:
    """Apply the policy `text`, unless the cluster's policy has changes that the directory lacks."""
    found = client.security_policy()
    revision = found.revision
    unknown = _policy_in(directory).unknown_parts(_text_of(found), text)
    if unknown and not force:
        raise Conflict(
            f"policy version {revision.version}, applied {_source(revision.author)}, has changes "
            f"to {' and '.join(unknown)} that this directory lacks; run `mesos-py security fetch` "
            "and repeat your change, or overwrite them with `security apply --force`"
        )
    try:
        return client.apply_security_policy(*text, if_version=revision.version)
    except Conflict as error:
        # Retry on a version conflict. A leader that reads this directory may just have applied the
        # files by itself.
        if error.fields.get("field") != "if_version" or attempts == 1:
            raise
    return _replace(client, directory, text, force=force, attempts=attempts - 1)


@click.command(cls=DirectoryCommand, short_help="Copy the cluster's policy into DIR/policy.")
@directory_argument
@master_option
def fetch(directory: Path, master: str | None) -> None:
    """Replace the policy in DIR by the one in force. Replaced files are kept as NAME.old."""
    with connect(directory, master) as client:
        found = client.security_policy()
    if not found.revision.version:
        raise NotFound("security policy", "applied", "does not exist; the daemons use their files")
    backups = _policy_in(directory).replace(_text_of(found))
    click.echo(f"{directory} has policy version {found.revision.version}.")
    for path in backups:
        warn(f"changes that were not applied, including revocations, are now only in {path}")


def _policy_in(directory: Path) -> PolicyDirectory:
    from mesos_py.security.policy.directory import PolicyDirectory

    return PolicyDirectory(directory)


def _text_of(summary: Summary) -> PolicyText:
    from mesos_py.security.policy.contents import PolicyText

    return PolicyText(summary.policy.acls, summary.policy.tokens, summary.policy.crl)


def connect(directory: Path, master: str | None) -> OperatorClient:
    from mesos_py.election import ELECTION_TIMEOUT_S
    from mesos_py.operator import OperatorClient
    from mesos_py.security.authority import ADMIN
    from mesos_py.security.defaults import default_master
    from mesos_py.security.identity import VARIABLES, Identity

    # Root must be able to revoke `admin`, and so must not use that identity.
    is_root = directory.absolute() == places.ON_MASTER and lookup.is_root_on_master()
    if not (is_root or any(map(os.environ.get, VARIABLES))) and (directory / ADMIN).is_dir():
        identity = Identity.from_directory(directory / ADMIN)
    else:
        identity = Identity.from_environment()
    master = master or default_master(identity.defaults)
    return OperatorClient(master, election_timeout_s=ELECTION_TIMEOUT_S, identity=identity)


@click.command(short_help="Show the policy version that the cluster enforces.")
@json_option
@with_master
def status(client: OperatorClient, *, as_json: bool) -> int:
    """Show the version of the security policy, and whether the leader or agents need attention.

    Exits with 1 if there are any.
    """
    summary, agents = client.security_policy(), _agents(client)
    revision, leader = summary.revision, summary.leader
    flagged = [row for row in agents if not _is_current(row) or row["policy"]["problem"]]
    current = sum(map(_is_current, agents))
    applied_s = revision.applied.nanoseconds / 1e9 or None
    if as_json:
        row = {"version": revision.version, "digest": leader.digest or None, "applied": applied_s}
        row |= {"author": revision.author or None, "problem": leader.problem or None}
        listed = [{key: each.get(key) for key in ("id", "hostname", "policy")} for each in flagged]
        output.show_json([{**row, "agents": len(agents), "current": current, "flagged": listed}])
    elif not leader.digest:
        click.echo("The leader has no security policy.")
    else:
        click.echo(_headline(revision.version, revision.author, applied_s))
        click.echo(f"{current} of {len(agents)} agents enforce the leader's policy.")
        for line in [f"leader: {leader.problem}"] * bool(leader.problem) + _describe(flagged):
            click.echo(output.printable(line))
    return Exit.NEGATIVE if flagged or leader.problem or not leader.digest else Exit.OK


def _headline(version: int, author: str, applied_s: float | None) -> str:
    if applied_s is None:
        return "No policy was applied, so each daemon enforces its own files."
    when = datetime.datetime.fromtimestamp(applied_s, datetime.UTC)
    return f"Policy version {version}, applied {_source(author)} on {when:%Y-%m-%d %H:%M:%S} UTC."


def _source(author: str) -> str:
    return f"by {output.printable(author)}" if author else "from the leader's files"


def _agents(client: OperatorClient) -> list[Row]:
    from mesos_py.cli import rows

    return [row for row in map(rows.agent_row, client.agents()) if row["state"] != "gone"]


def _is_current(row: Row) -> bool:
    return row["policy"] is not None and bool(row["policy"]["current"])


def _pending(agents: Sequence[Row], expected: Collection[str]) -> bool:
    """Return whether any agent still lacks the new policy and is likely to receive it soon."""
    behind = (row for row in agents if row["policy"] is not None and not _is_current(row))
    return any(
        row["policy"]["version"] is not None
        and (row["state"] == "connected" or row["id"] in expected)
        for row in behind
    )


def _describe(agents: Sequence[Row]) -> list[str]:
    lines = []
    for row in agents[:_MAX_LISTED]:
        text = f"agent {agent_name(row['hostname'])} is {row['state']}"
        if row["policy"] is None or row["policy"]["version"] is None:
            if row["state"] == "connected":
                text += " and reports no policy; give it --security-dir"
        else:
            text += f" and has policy {policy_text(row)}"
            if row["policy"]["problem"]:
                text += f": {row['policy']['problem']}"
        lines.append(output.printable(text))
    if len(agents) > _MAX_LISTED:
        lines.append(f"and {len(agents) - _MAX_LISTED} more; see `mesos-py agents`")
    return lines
