"""The `mesos-py security` commands."""

from __future__ import annotations

import click

from mesos_py.cli.commands.security.applying import apply, fetch, status
from mesos_py.cli.commands.security.credentials import list_issued, revoke
from mesos_py.cli.commands.security.issuing import init, issue
from mesos_py.cli.commands.security.logins import admit
from mesos_py.cli.commands.security.permissions import check, remove_rights, show_rights
from mesos_py.cli.commands.security.rotation import rotate_ca
from mesos_py.cli.summaries import SUMMARIES


@click.group(
    short_help=SUMMARIES["security"],
    commands=[
        *(init, admit, issue, revoke, list_issued, rotate_ca),
        *(check, show_rights, remove_rights, apply, fetch, status),
    ],
)
def command() -> None:
    """Manage a cluster's certificates, tokens and access policy.

    \b
    Examples:
      sudo mesos-py security admit guests        # on a master; takes effect at once
      mesos-py security revoke prod bob --apply  # with the security directory prod

    Given a directory DIR, most commands only change that directory. `apply`, or their option
    --apply, sends its policy to the cluster. Daemons reload their own files within a second.
    """


__all__ = ["check", "command", "init", "issue", "list_issued", "revoke"]
