"""The `mesos-py master` command."""

from __future__ import annotations

import asyncio
import os
from dataclasses import replace
from typing import Any

import click

from master.app import serve
from master.compiled import loader
from master.flags import ENV_PREFIX, MasterFlags
from master.mesos_flags import TABLE
from master.security import warnings_of
from mesos_py.base.network_mounts import work_dir_warnings
from mesos_py.base.state_directories import state_directory
from mesos_py.cli.daemon import BootCommand, unattended
from mesos_py.config import flags as config
from mesos_py.config import mesos_compat
from mesos_py.election.zookeeper.security import exposure_warnings
from mesos_py.election.zookeeper.url import parse_url
from mesos_py.errors import InvalidValue
from mesos_py.resources.names import spelling_warnings
from mesos_py.security.exposure import export_insecure
from mesos_py.security.reloading import is_world_readable
from mesos_py.telemetry import logs

log = logs.get("master")


@click.command("master", cls=BootCommand, short_help="Run a master.")
@config.click_options(MasterFlags, ENV_PREFIX)
@unattended()
def command(**options: Any) -> None:
    """Run a master, which offers the resources of its agents to frameworks.

    Exits on SIGTERM or SIGINT. Agents and schedulers keep running and reconnect to the next master.
    """
    loader.check()
    warnings: list[str] = []
    flags, ignored = mesos_compat.from_command(
        TABLE, MasterFlags, ENV_PREFIX, options, os.environ, warnings.append
    )
    flags = with_default_work_dir(review(flags, warnings.append))
    # --log-level error must not hide that a setting is ignored.
    logs.setup("warning", flags.log_format)
    mesos_compat.tell(ignored, warnings)
    logs.setup(flags.log_level, flags.log_format)
    if flags.work_dir is not None:
        log.info("work directory", path=flags.work_dir)
    if problem := loader.activate():
        log.info("running as pure Python", reason=problem)
    else:
        log.info("running compiled")
    export_insecure(flags)
    asyncio.run(serve(flags))


command.table = TABLE
command.flags_class = MasterFlags


def with_default_work_dir(flags: MasterFlags) -> MasterFlags:
    """Give a master that has no storage a work directory, so that a restart keeps the queue.

    The directory is named after the port, which is how agents and clients find this master again.
    With `--port 0` they cannot, so such a master is temporary. Raises InvalidValue.
    """
    if flags.work_dir is not None or flags.zk is not None or not flags.port:
        return flags
    try:
        return replace(flags, work_dir=state_directory(f"master-{flags.port}"))
    except RuntimeError:
        reason = "is required, because this user has no home directory"
        raise InvalidValue("work-dir", None, reason) from None


def review(flags: MasterFlags, warn: config.Warn) -> MasterFlags:
    """Warn about settings that do less than they appear to, and return the flags to run with."""
    flags = flags.with_security_defaults(flags.work_dir)
    if flags.zk is not None and flags.tls_cert_file is not None:
        for warning in exposure_warnings(parse_url(flags.zk, "--zk")):
            warn(warning)
    for warning in (
        *work_dir_warnings(flags.work_dir),
        *warnings_of(flags, flags.ip),
        *spelling_warnings("--min-offer", (n for each in flags.min_offer for n in each.names())),
        *spelling_warnings("--max-offer", flags.max_offer.names()),
        *spelling_warnings("--scarce-resources", flags.scarce_resources),
    ):
        warn(warning)
    if flags.notifications is not None and flags.jobs == "off":
        warn("--notifications has no effect with --jobs off")
    if flags.notifications is not None and is_world_readable(flags.notifications):
        warn(f"--notifications: every user can read the URLs in {flags.notifications}")
    return replace(flags, port=mesos_compat.grpc_port(flags, warn))
