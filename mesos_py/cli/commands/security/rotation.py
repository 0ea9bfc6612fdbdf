"""`security rotate-ca`."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import click

from mesos_py.cli.commands.security import directory as reports
from mesos_py.cli.commands.security.applying import with_apply
from mesos_py.cli.commands.security.directory import (
    DirectoryCommand,
    directory_argument,
    open_authority,
    quoted,
)

# The result of each stage, and what the operator does next.
_STAGES: Final = {
    "trust": (
        "every ca.pem has both the old and the new CA",
        "Copy these identities to their hosts and users, in any order:",
    ),
    "reissue": (
        "every valid certificate has a successor from the new CA",
        "Copy these identities again, in any order:",
    ),
    "finish": (
        "the old CA and its certificates are revoked, and its key is deleted",
        "Copy these identities once more, to remove the old CA from their ca.pem:",
    ),
}


@click.command("rotate-ca", cls=DirectoryCommand, short_help="Replace the CA in three stages.")
@directory_argument
@click.argument("stage", required=False, type=click.Choice(list(_STAGES)))
@with_apply
def rotate_ca(directory: Path, stage: str | None) -> None:
    """Run the next stage of replacing the certificate authority, or complete an interrupted one.

    \b
    trust    Create a new CA, and add it to every ca.pem.
    reissue  Give every principal with a valid certificate one from the new CA.
    finish   Revoke the old CA and its certificates, and remove it from every ca.pem.

    Copy the identities after each stage, before you run the next. If you name the stage, repeating
    the command is safe.
    """
    from mesos_py.security.directory import rotation
    from mesos_py.security.directory.state import Stage

    authority = open_authority(directory)
    done, identities = rotation.rotate(authority, Stage(stage) if stage else None)
    result, instruction = _STAGES[done]
    number = list(Stage).index(done) + 1
    click.echo(f"Stage {number} of {len(Stage)} ({done}) is complete: {result}.\n{instruction}")
    for name in identities:
        click.echo(f"  {authority.directory / name}")
    if authority.ca.state().master_ids:
        click.echo(
            "Also write new tokens with `mesos-py setup cluster`. Run `mesos-py setup master "
            "--join FILE` on each master in turn, and then `mesos-py setup agent` on every agent."
        )
    if done is Stage.FINISH:
        reports.policy_changed(authority)
    else:
        following = f"{quoted(authority.directory)} {list(Stage)[number]}"
        click.echo(f"When every copy is in place, run: mesos-py security rotate-ca {following}")
