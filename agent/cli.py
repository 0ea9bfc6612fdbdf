"""The `mesos-py agent` command."""

from __future__ import annotations

import asyncio
import os
import stat
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import click

from agent.app import serve
from agent.daemon.default_limits import with_default_limits
from agent.devices.flags import parse_kinds
from agent.flags import ENV_PREFIX, AgentFlags
from agent.isolation import names
from agent.mesos_flags import TABLE
from agent.security import warnings_of
from mesos_py.base.network_mounts import work_dir_warnings
from mesos_py.cli.daemon import BootCommand, unattended
from mesos_py.config import flags as config
from mesos_py.config import mesos_compat
from mesos_py.resources import agent_flag
from mesos_py.resources.names import spelling_warnings
from mesos_py.resources.reservation_keys import plain_name
from mesos_py.security.exposure import export_insecure
from mesos_py.telemetry import logs

_IMAGES: Final = "--image-providers"
# The isolators or containerizers that read a flag, by the first matching prefix of its name.
_NEEDS: Final = {
    "cgroups-enable-cfs": ("cgroups", "docker"),
    "cgroups-pids-limit": ("cgroups", "docker"),
    "cgroups-service-precedence": ("cgroups", "docker"),
    "cgroups-limit-swap": ("cgroups",),
    "cgroups-io-max": ("cgroups",),
    "container-disk-": ("disk",),
    "network-range": ("network",),
    "docker-config": ("docker", _IMAGES),
    "docker-pull-": ("docker", _IMAGES),
    "docker-registry": (_IMAGES,),
    "docker-": ("docker",),
    "image-": (_IMAGES,),
}


@click.command("agent", cls=BootCommand, short_help="Run an agent.")
@config.click_options(AgentFlags, ENV_PREFIX)
@unattended()
def command(**options: Any) -> None:
    """Run an agent, which advertises this host's resources and runs tasks on them.

    On SIGTERM, the agent exits and handles tasks according to --tasks-on-exit. SIGINT or SIGUSR1
    kills the tasks first; a second signal skips their grace period.

    Exit codes: 0 clean shutdown; 1 file, device, address or certificate not usable now, or
    permanently refused by the master; 2 invalid flag or cloned work directory; 70 internal error.
    """
    warnings: list[str] = []
    flags, useless = mesos_compat.from_command(
        TABLE, AgentFlags, ENV_PREFIX, options, os.environ, warnings.append
    )
    # --log-level error must not hide that a setting is ignored.
    logs.setup("warning", flags.log_format)
    # A stricter umask would keep tasks that run as other users from reaching their sandboxes and
    # cgroups. Private files get explicit modes.
    os.umask(0o022)
    flags = review(with_default_limits(flags, warnings.append), warnings.append)
    mesos_compat.tell(useless, warnings)
    logs.setup(flags.log_level, flags.log_format)
    export_insecure(flags)
    asyncio.run(serve(flags))


command.table = TABLE
command.flags_class = AgentFlags


def review(flags: AgentFlags, warn: config.Warn) -> AgentFlags:
    """Warn about settings that do less than they appear to, and return the flags to run with.

    Raises InvalidValue.
    """
    flags = flags.with_security_defaults(flags.work_dir)
    for warning in warnings_of(flags, flags.ip, switch_user=flags.switch_user):
        warn(warning)
    for warning in work_dir_warnings(flags.work_dir):
        warn(warning)
    if flags.switch_user and os.geteuid() == 0 and _is_closed(flags.work_dir):
        warn(f"--work-dir: tasks of other users cannot enter {flags.work_dir}; run chmod o+x on it")
    isolation = names.select(flags.isolation, warn)
    containerizers = tuple("posix" if name == "mesos" else name for name in flags.containerizers)
    enabled = {*isolation, *containerizers, *([_IMAGES] if flags.image_providers else [])}
    for each in config.flags_of(AgentFlags):
        needed = next((v for prefix, v in _NEEDS.items() if each.name.startswith(prefix)), ())
        if needed and enabled.isdisjoint(needed) and getattr(flags, each.field) != each.default:
            warn(f"--{each.name} has no effect unless {' or '.join(needed)} is enabled")
    if isinstance(flags.docker_config, Path) and not os.access(
        flags.docker_config / "config.json", os.R_OK
    ):
        warn(f"--docker-config: {flags.docker_config} has no readable config.json")
    absent, given = agent_flag.parse(flags.resources, flags.default_role)
    for warning in spelling_warnings("--resources", [*absent, *map(plain_name, given.names())]):
        warn(warning)
    devices = flags.devices
    if given.plain.scalar("gpus") and "gpus" not in parse_kinds(devices or ()):
        # Unless each task is given its own GPUs, they all use GPU 0.
        devices = (*(devices or ()), "gpus")
    port = mesos_compat.grpc_port(flags, warn)
    return replace(
        flags,
        isolation=isolation,
        containerizers=containerizers,
        devices=devices,
        port=port,
        cgroups_pids_limit=flags.cgroups_pids_limit or 0,
    )


def _is_closed(directory: Path) -> bool:
    return directory.is_dir() and not directory.stat().st_mode & stat.S_IXOTH
