"""Click definitions of the `mesos-py webfarm` subcommands."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from frameworks.webfarm.options import ENV_PREFIX, STATE_DIRECTORY, FarmFlags
from mesos_py.cli.daemon import unattended
from mesos_py.cli.options import DURATION, master_option
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.config import flags as config
from mesos_py.security.defaults import Defaults
from mesos_py.telemetry import logs

state_option = click.option(
    "--state-dir",
    type=click.Path(path_type=Path, file_okay=False),
    default=STATE_DIRECTORY,
    show_default=True,
    envvar=f"{ENV_PREFIX}STATE_DIR",
    help="State directory given to `webfarm up`.",
)


@click.group(short_help=SUMMARIES["webfarm"])
def command() -> None:
    """Run an autoscaling web farm behind HAProxy.

    Apache instances run as tasks and are added or removed as the load changes. Keep `up` running,
    for example under systemd or tmux.

    \b
    mesos-py webfarm up --site https://host/site.tar.gz --max 8 --target-sessions 150 &
    mesos-py webfarm status --watch
    mesos-py webfarm deploy https://host/site-2.tar.gz
    mesos-py webfarm down

    The site is served on port 8080 of this machine by default. To run several farms, give each its
    own --state-dir and --port. See docs/reference/engines/webfarm.md for scaling and failures.
    """


@command.command("up")
@master_option
@config.click_options(FarmFlags, ENV_PREFIX)
@unattended()
def up(master: str | None, **options: Any) -> None:
    """Start or resume managing a web farm.

    HAProxy runs on this machine. Servers run as tasks, at most one per agent, and are scaled to
    keep each at or below --target-sessions.

    If this command is interrupted or killed, HAProxy and the servers keep running, and the next
    `up` with the same --state-dir adopts them. Use `down` to stop them.

    \b
    mesos-py webfarm up --min 2 --max 8 --target-sessions 150 --site /srv/site/
    mesos-py webfarm up --config farm.toml       # [webfarm]  min = 2  max = 8 ...
    """
    flags = config.from_command(
        FarmFlags, ENV_PREFIX, options, defaults=Defaults.from_environment().as_dict()
    )
    logs.setup(flags.log_level, flags.log_format)
    from frameworks.webfarm.cli.actions import run_farm

    run_farm(master, flags)


@command.command("status")
@state_option
@click.option("--watch", is_flag=True, help="Refresh continuously until Ctrl-C.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
def status(state_dir: Path, watch: bool, as_json: bool) -> int:
    """Show the servers, their load and any pending launches.

    Exits with 1 if `up` is not running. The farm then keeps serving but does not scale.

    \b
    mesos-py webfarm status --watch
    mesos-py webfarm status --json | jq '.servers[] | {host, phase, rate}'
    """
    from frameworks.webfarm.cli.view import show

    return show(state_dir, watch=watch, as_json=as_json)


@command.command("deploy")
@state_option
@click.option(
    "--timeout",
    "timeout_s",
    type=DURATION,
    default="10m",
    show_default=True,
    help="How long to wait. The deployment continues after a timeout.",
)
@click.argument("site")
def deploy(state_dir: Path, timeout_s: float, site: str) -> None:
    """Deploy SITE with a rolling update and wait for it.

    Servers are replaced one at a time (see `up --batch`) without dropping requests: once a new
    server is healthy, an old one is drained and stopped. If a new server fails, the deployment
    stops, the remaining old servers stay, and the exit code is 1.

    SITE is the URI of an archive, or a directory that exists on all agents. Deploying the same SITE
    again also replaces all servers.

    \b
    mesos-py webfarm deploy 'https://host/site.tar.gz#sha256=9f86d08...'
    mesos-py webfarm deploy /srv/site/
    """
    from frameworks.webfarm.cli.actions import deploy_site

    deploy_site(state_dir, site, timeout_s)


@command.command("down")
@state_option
@master_option
@click.option(
    "--timeout",
    "timeout_s",
    type=DURATION,
    default="2m",
    show_default=True,
    help="How long to wait for the farm to stop.",
)
def down(state_dir: Path, master: str | None, timeout_s: float) -> None:
    """Stop HAProxy gracefully, then stop all servers.

    Works whether or not `up` is running. --master defaults to the address given to `up`. To stop
    only `up` and keep serving, send it SIGTERM instead.
    """
    from frameworks.webfarm.cli.actions import stop_farm

    stop_farm(state_dir, master, timeout_s)
