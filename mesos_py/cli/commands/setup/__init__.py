"""The `mesos-py setup` commands."""

from __future__ import annotations

import click

from mesos_py.cli.commands.setup import agent, master, tokens
from mesos_py.cli.commands.setup.hosts.command import here, hosts
from mesos_py.cli.summaries import SUMMARIES


@click.group(
    short_help=SUMMARIES["setup"],
    commands=[here, hosts, tokens.cluster, tokens.token, master.command, agent.command],
)
def command() -> None:
    """Install a secure cluster as systemd services.

    \b
    Examples:
      sudo mesos-py setup here                     # on this server
      sudo mesos-py setup hosts gpu2 gpu3          # add servers, over SSH

    \b
    Or step by step, with join tokens:
      mesos-py setup cluster prod m1               # on your own machine
      mesos-py setup master --join m1.token        # on m1, as root
      mesos-py setup agent --join agents.token     # on each agent, as root

    The commands download nothing, and are safe to repeat.
    """
