"""The `mesos-py torque` command group, which imports its subcommands lazily."""

from __future__ import annotations

import importlib
from typing import Final

import click

from mesos_py.cli.summaries import SUMMARIES

_COMMANDS: Final = {
    "up": "Start a batch server and scale its nodes.",
    "status": "Show the nodes and why jobs are waiting.",
    "down": "Stop the batch server and release all nodes.",
}


class _Group(click.Group):
    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(_COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in _COMMANDS:
            return None
        module = importlib.import_module(f"frameworks.torque.cli.{cmd_name}")
        found: click.Command = module.command
        return found

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Commands"):
            formatter.write_dl(list(_COMMANDS.items()))


@click.command(cls=_Group, short_help=SUMMARIES["torque"])
def command() -> None:
    """Run a PBS batch system (qsub, qstat, qdel) on elastic nodes.

    Nodes start as cluster tasks when jobs are queued and are released when idle.

    \b
    mesos-py torque up --state-dir /var/lib/pbs --max-nodes 20 &
    . /var/lib/pbs/env.sh
    qsub -l nodes=2:ppn=4,walltime=1:00:00 job.sh
    qstat
    mesos-py torque status --state-dir /var/lib/pbs
    mesos-py torque down --state-dir /var/lib/pbs
    """
