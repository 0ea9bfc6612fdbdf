"""The `mesos-py mapreduce tracker` command, which runs a standalone tracker."""

from __future__ import annotations

from typing import Any

import click

from frameworks.mapreduce.cli.flags import ENV_PREFIX, TrackerFlags, options_of
from mesos_py.cli.daemon import unattended
from mesos_py.cli.options import environ_with_master
from mesos_py.config import flags as config
from mesos_py.security.defaults import Defaults
from mesos_py.telemetry import logs


@click.command("tracker", short_help="Run a standalone job tracker.")
@config.click_options(TrackerFlags, ENV_PREFIX)
@unattended()
def command(**options: Any) -> None:
    """Run a tracker that accepts jobs from `run --tracker URL` and runs them concurrently.

    On SIGTERM or SIGINT the tracker exits and tasks keep running; the next tracker with the same
    --state resumes the jobs. If there are no jobs, the framework is torn down.
    """
    environ = environ_with_master(ENV_PREFIX)
    flags = config.from_command(
        TrackerFlags,
        ENV_PREFIX,
        options,
        environ,
        defaults=Defaults.from_environment(environ).as_dict(),
    )
    logs.setup(flags.log_level, flags.log_format)
    from frameworks.mapreduce.tracker.access import configure
    from frameworks.mapreduce.tracker.run import serve

    identity, access = configure(flags, flags.allow_principals, environ)
    serve(
        options_of(flags, identity),
        ip=flags.ip,
        port=flags.port,
        port_file=flags.port_file,
        access=access,
    )
