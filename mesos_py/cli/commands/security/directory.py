"""The DIR argument of the security commands, and the messages printed after DIR changes."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

if TYPE_CHECKING:
    from mesos_py.security.authority import Authority

# The key in the click context that is true if the command was given --apply.
APPLIES: Final = "mesos_py.security.applies"

directory_argument: Final = click.argument(
    "directory", metavar="DIR", type=click.Path(file_okay=False, path_type=Path)
)


def open_authority(directory: Path) -> Authority:
    """Open a security directory. The import is deferred, because `cryptography` loads slowly."""
    from mesos_py.security.authority import Authority

    return Authority(directory)


def policy_changed(authority: Authority) -> None:
    """Remind the user to apply the changed policy, unless the command was given --apply."""
    if not click.get_current_context().meta.get(APPLIES):
        apply = f"mesos-py security apply {quoted(authority.directory)}"
        click.echo(f"The policy changed. Send it to a running cluster with: {apply}")


def warn_of_lockout(authority: Authority) -> None:
    """Warn if no administrator has a valid credential."""
    if not authority.administrators():
        warn(
            "no administrator has a valid certificate or token; add one with: mesos-py security "
            f"issue {quoted(authority.directory)} user NAME --admin"
        )


def warn(text: str) -> None:
    click.echo(f"mesos-py: warning: {text}", err=True)


def split(values: tuple[str, ...]) -> list[str]:
    """Flatten the comma-separated values of a repeatable option."""
    return [part.strip() for value in values for part in value.split(",")]


def quoted(path: Path) -> str:
    return shlex.quote(str(path))
