"""The `mesos-py torque up` command."""

from __future__ import annotations

from typing import Any

import click

from frameworks.torque.cli.flags import ENV_PREFIX, UpFlags, build_options
from mesos_py.cli.daemon import unattended
from mesos_py.cli.options import environ_with_master
from mesos_py.config import flags as config
from mesos_py.security.defaults import Defaults
from mesos_py.telemetry import logs


@click.command("up", short_help="Start a batch server and scale its nodes.")
@config.click_options(UpFlags, ENV_PREFIX)
@unattended()
def command(**options: Any) -> None:
    """Start a batch server and scale its nodes with the job queue.

    Prints `ready ENV_FILE` on stdout once jobs can be submitted. Source that file (`. ENV_FILE`) to
    point qsub, qstat, qdel and pbsnodes at this server.

    If this command is interrupted or killed, the server, nodes and jobs keep running, and the next
    `up` with the same --state-dir adopts them. Use `down` to stop them.

    \b
    mesos-py torque up --state-dir /var/lib/pbs --max-nodes 20 --idle 5m
    """
    environ = environ_with_master(ENV_PREFIX)
    flags = config.from_command(
        UpFlags, ENV_PREFIX, options, environ, defaults=Defaults.from_environment(environ).as_dict()
    )
    logs.setup(flags.log_level, flags.log_format)
    from frameworks.torque.lifecycle import serve

    serve(build_options(flags), ready=lambda path: click.echo(f"ready {path}"))
