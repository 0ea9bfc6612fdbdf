"""The `mesos-py torque down` command."""

from __future__ import annotations

from pathlib import Path

import click

from frameworks.torque.cli.options import state_dir_option


@click.command(short_help="Stop the batch server and release all nodes.")
@state_dir_option
@click.option(
    "--force",
    is_flag=True,
    help=(
        "Stop even if the master is unreachable or jobs are running. Rerunnable jobs are "
        "requeued and the others fail."
    ),
)
def command(state_dir: Path, force: bool) -> None:
    """Stop `torque up`, all nodes and the batch server.

    Queued jobs stay in the state directory for the next `up`.
    """
    from frameworks.torque.lifecycle import shut_down

    shut_down(state_dir, force)
    click.echo("down")
