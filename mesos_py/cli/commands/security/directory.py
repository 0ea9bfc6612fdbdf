"""The DIR argument of the security commands, and the messages printed after DIR changes."""

from __future__ import annotations

import os
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from mesos_py.errors import Refused
from mesos_py.security import current_masters
from mesos_py.security.directory import places

if TYPE_CHECKING:
    from mesos_py.security.authority import Authority

# The key in the click context that is true if the command was given --apply.
APPLIES: Final = "mesos_py.security.applies"

# The key that is true if the command was given no DIR.
IS_DEFAULT: Final = "mesos_py.security.is_default"

directory_argument: Final = click.argument(
    "directory", metavar="DIR", type=click.Path(file_okay=False, path_type=Path)
)


class DirectoryCommand(click.Command):
    """A command whose first argument is the security directory of an existing cluster.

    The argument is optional where `setup` has left a directory. If the directory has no keys of its
    own, the command borrows those of the master.
    """

    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        return [{"DIR": "[DIR]"}.get(each, each) for each in super().collect_usage_pieces(ctx)]

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        given, _, _ = self.make_parser(ctx).parse_args(list(args))
        first = given.get("directory")
        # A path cannot be a principal or a group, so a mistyped one is still reported as DIR.
        names_directory = isinstance(first, str) and (
            first.startswith(("/", ".", "~")) or os.access(f"{first}/policy", os.F_OK)
        )
        needs_default = not (names_directory or given.get("help") is True or ctx.resilient_parsing)
        if needs_default and (default := _default_directory()) is not None:
            ctx.meta[IS_DEFAULT], args = True, [str(default), *args]
        return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        directory = ctx.params["directory"].absolute()
        if (directory / "ca").exists() or not (directory / places.HOSTS_FILE).exists():
            return super().invoke(ctx)
        from mesos_py.cli.commands.setup.hosts import keys, ssh

        with ssh.connections() as connect, keys.borrowing(keys.Keys(directory, connect)):
            return super().invoke(ctx)


def _default_directory() -> Path | None:
    """Return the directory for a command without DIR, if this machine has one. Raises Refused."""
    if (directory := places.default_directory()).exists():
        return directory
    if directory == places.ON_MASTER:
        raise Refused(
            "this master does not have the cluster's keys; run `mesos-py setup hosts` on the "
            'machine that has them, or see "Replace the keys" in docs/operations/administrators.md'
        )
    if places.ON_MASTER.exists():
        raise Refused("only root can use the cluster's keys; repeat the command with sudo")
    if advice := current_masters.advice_for_root():
        raise Refused(f"no security directory was given. {advice}")
    return None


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
    # In a cluster from `setup`, root on a master always remains.
    if not authority.ca.state().master_ids and not authority.administrators():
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
