"""`--isolation auto`, which enforces CPU, memory and process limits wherever that is possible."""

from __future__ import annotations

import os
from dataclasses import replace

from agent.flags import AUTO, AgentFlags
from agent.isolation.cgroups.options import Options
from agent.isolation.cgroups.trial import usable_controllers
from mesos_py.config.flags import Warn
from mesos_py.errors import MesosPyError
from mesos_py.host import task_limits


def with_default_limits(flags: AgentFlags, warn: Warn) -> AgentFlags:
    """Replace `auto` by the isolator that this host supports. Raises InvalidValue."""
    if AUTO not in flags.isolation:
        return flags
    chosen, pids_limit = "posix", flags.cgroups_pids_limit
    if os.geteuid() == 0 and (controllers := _controllers(flags, warn)):
        chosen = task_limits.ISOLATOR
        if "pids" not in controllers:
            warn("this host has no pids controller, so tasks have no process limit")
        elif pids_limit is None:
            pids_limit = task_limits.default_pids_limit()
    isolation = tuple(chosen if name == AUTO else name for name in flags.isolation)
    return replace(flags, isolation=isolation, cgroups_pids_limit=pids_limit)


def _controllers(flags: AgentFlags, warn: Warn) -> set[str]:
    # An invalid flag is not the host's fault, so it must still stop the agent.
    options = Options.of(vars(flags), str(flags.work_dir))
    try:
        return usable_controllers(options)
    except MesosPyError as error:
        warn(
            "tasks have no CPU, memory or process limits, because this host's cgroups are not "
            f"usable ({error}); --isolation posix accepts that without this warning"
        )
        return set()
