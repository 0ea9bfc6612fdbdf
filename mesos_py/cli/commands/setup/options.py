"""The options that `setup master` and `setup agent` share."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Final

import click

from mesos_py.cli.options import DURATION
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue
from mesos_py.security.joining.token import PREFIX, JoinToken, parse_token

dry_run_option: Final = click.option(
    "--dry-run", is_flag=True, help="Show what would change, and change nothing."
)
wait_option: Final = click.option(
    "--wait",
    "wait_s",
    type=DURATION,
    default="2m",
    show_default=True,
    help="How long to wait for each step, such as the start of the daemon.",
)
_DAEMON_OPTIONS: Final = (
    click.option(
        "--join",
        metavar="TOKEN_FILE",
        help="File with the join token, or - for standard input. Required the first time.",
    ),
    click.option(
        "--set",
        "assignments",
        metavar="FLAG=VALUE",
        multiple=True,
        help="Set a flag of the daemon. FLAG= restores its default. Repeatable.",
    ),
    wait_option,
    dry_run_option,
    click.option(
        "--undo",
        is_flag=True,
        help="Remove the services, their configuration and their keys. The data stays.",
    ),
)


def daemon_options(function: Callable[..., None]) -> Callable[..., None]:
    """Add --join, --set, --wait, --dry-run and --undo to a command."""
    for option in reversed(_DAEMON_OPTIONS):
        function = option(function)
    return function


def refuse_with_undo(**given: object) -> None:
    """Raise InvalidValue if any of the given options is set, because they conflict with --undo."""
    for name, value in given.items():
        if value:
            raise InvalidValue("--undo", "true", f"cannot be combined with --{name}")


def read_token(given: str | None, kind: str) -> JoinToken | None:
    """Read the --join token, which must be for `kind`: "master" or "agent". Raises InvalidValue."""
    if given is None:
        return None
    if PREFIX in given and len(given) > 200:
        reason = (
            "must be a file or -, because every user of this host can read a command line; "
            "revoke this token if the host has other users"
        )
        raise InvalidValue("--join", "***", reason)
    if given == "-":
        data = sys.stdin.buffer.read(textfiles.MAX_BYTES)
    else:
        data = textfiles.read_bytes("--join", given)
    token = parse_token(textfiles.decode_text("--join", data, source=given), given)
    if bool(token.master) != (kind == "master"):
        owner = f"the master {token.master}" if token.master else "agents"
        raise InvalidValue(
            "--join", given, f"is the token of {owner}, so `setup {kind}` cannot use it"
        )
    return token
