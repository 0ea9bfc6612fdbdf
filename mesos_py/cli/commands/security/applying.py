"""`security apply` and `security status`, and the --apply option of the other commands."""

from __future__ import annotations

import datetime
import functools
import os
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from mesos_py.base.local_hosts import agent_name
from mesos_py.cli import output
from mesos_py.cli.commands.cluster.agents import policy as policy_text
from mesos_py.cli.commands.security.directory import APPLIES, directory_argument, quoted, warn
from mesos_py.cli.exit_codes import Exit
from mesos_py.cli.options import DURATION, json_option, master_option, with_master
from mesos_py.cli.output import Row
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue, MesosPyError

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient

_POLL_S: Final = 0.2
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

    @click.option("--apply", "applies", is_flag=True, help="Also run `security apply DIR`.")
    @_wait_option
    @functools.wraps(function)
    def command(directory: Path, *, applies: bool, wait_s: float, **options: Any) -> int:
        context = click.get_current_context()
        given = context.get_parameter_source("wait_s") is click.core.ParameterSource.COMMANDLINE
        if given and not applies:
            raise InvalidValue("--wait", f"{wait_s:g}s", "requires --apply")
        context.meta[APPLIES] = applies
        function(directory, **options)
        if not applies:
            return Exit.OK
        try:
            return _apply(directory, None, wait_s)
        except MesosPyError:
            retry = f"mesos-py security apply {quoted(directory)}"
            warn(f"the change is saved but may not be in effect; after this error, run: {retry}")
            raise

    return command


@click.command(short_help="Send DIR/policy to the cluster.")
@directory_argument
@master_option
@_wait_option
def apply(directory: Path, master: str | None, wait_s: float) -> int:
    """Apply the policy in DIR to the leader, which stores it and sends it to all daemons.

    Logs in as DIR/admin unless an identity is given. Exits with 5 if a connected agent does not
    enforce the policy in time.
    """
    return _apply(directory, master, wait_s)


def _apply(directory: Path, master: str | None, wait_s: float) -> int:
    texts = _read_policy(directory)
    with _connect(directory, master) as client:
        summary = client.apply_security_policy(*texts)
        changed = f"changed {', '.join(summary.changed)}" if summary.changed else "no changes"
        click.echo(f"The leader enforces policy version {summary.revision.version} ({changed}).")
        deadline_s = time.monotonic() + wait_s
        while _pending(agents := _agents(client)) and time.monotonic() < deadline_s:
            time.sleep(_POLL_S)
    behind = [row for row in agents if not _is_current(row)]
    click.echo(f"{len(agents) - len(behind)} of {len(agents)} agents enforce it.")
    for line in _describe(behind):
        warn(line)
    return Exit.INCOMPLETE if any(row["state"] == "connected" for row in behind) else Exit.OK


def _read_policy(directory: Path) -> tuple[str, str, str]:
    """Read and validate the files, so that an error names its file. Raises InvalidValue."""
    from mesos_py.security import flags
    from mesos_py.security.authorization.acl_file import parse_acls
    from mesos_py.security.tls.revocation import parse_revocations
    from mesos_py.security.tokens import parse_tokens

    def read(field: str, name: str, parse: Callable[[str, str], object]) -> str:
        path = directory / flags.POLICY_DIR / name
        if field != "acls" and not os.path.lexists(path):
            return ""
        text = textfiles.read_text(field, path)
        parse(text, str(path))
        return text

    return (
        read("acls", flags.ACLS_FILE, parse_acls),
        read("tokens", flags.TOKENS_FILE, parse_tokens),
        read("crl", flags.CRL_FILE, lambda text, at: parse_revocations("crl", at, text.encode())),
    )


def _connect(directory: Path, master: str | None) -> OperatorClient:
    from mesos_py.election import ELECTION_TIMEOUT_S
    from mesos_py.operator import OperatorClient
    from mesos_py.security.authority import ADMIN
    from mesos_py.security.defaults import default_master
    from mesos_py.security.identity import VARIABLES, Identity

    if not any(map(os.environ.get, VARIABLES)) and (directory / ADMIN).is_dir():
        identity = Identity.from_directory(directory / ADMIN)
    else:
        identity = Identity.from_environment()
    master = master or default_master(identity.defaults)
    return OperatorClient(master, election_timeout_s=ELECTION_TIMEOUT_S, identity=identity)


@click.command(short_help="Show the policy version that the cluster enforces.")
@json_option
@with_master
def status(client: OperatorClient, *, as_json: bool) -> int:
    """Show the version of the security policy, and the daemons that need attention.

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
    source = f"by {output.printable(author)}" if author else "from the leader's files"
    return f"Policy version {version}, applied {source} on {when:%Y-%m-%d %H:%M:%S} UTC."


def _agents(client: OperatorClient) -> list[Row]:
    from mesos_py.cli import rows

    return [row for row in map(rows.agent_row, client.agents()) if row["state"] != "gone"]


def _is_current(row: Row) -> bool:
    return row["policy"] is not None and bool(row["policy"]["current"])


def _pending(agents: Sequence[Row]) -> bool:
    """Return whether a connected agent can be expected to receive the policy."""
    return any(
        row["state"] == "connected"
        and not _is_current(row)
        and row["policy"]["version"] is not None
        for row in agents
        if row["policy"] is not None
    )


def _describe(agents: Sequence[Row]) -> list[str]:
    lines = []
    for row in agents[:_MAX_LISTED]:
        text = f"agent {agent_name(row['hostname'])} is {row['state']}"
        if row["policy"] is not None:
            text += f" and has policy {policy_text(row)}"
            if row["policy"]["problem"]:
                text += f": {row['policy']['problem']}"
        lines.append(output.printable(text))
    if len(agents) > _MAX_LISTED:
        lines.append(f"and {len(agents) - _MAX_LISTED} more; see `mesos-py agents`")
    return lines
