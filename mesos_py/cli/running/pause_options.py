"""The option of `mesos-py run` that lets its instances lend their CPUs."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import click

from mesos_py.cli.running.gang_options import gang_flag

# These options indicate an interactive command or a server, which should not be slowed.
_RESPONSIVE_OPTIONS: Final = ("interactive", "tty", "ports", "health_cmd")

pause_option: Final = click.option(
    "--pausable/--no-pause",
    "pausable",
    default=None,
    help="Let short work borrow CPUs. That slows the instances for at most 12 minutes per hour.  "
    "[default: pausable, except for gangs, with -i, -t, --ports or --health-cmd, and with a "
    "--time-limit of 10m or less]",
)


def is_pausable(options: Mapping[str, Any]) -> bool:
    """Return whether the instances may lend their CPUs."""
    from mesos_py.model.stopping import DEFAULT_GRACE_S
    from mesos_py.model.task_units import is_short

    if (given := options.get("pausable")) is not None:
        return bool(given)
    is_responsive = any(map(options.get, _RESPONSIVE_OPTIONS))
    limit_s, grace_s = options.get("time_limit_s"), options.get("kill_grace_s")
    grace_s = DEFAULT_GRACE_S if grace_s is None else grace_s
    return not (is_responsive or gang_flag(options) or is_short(limit_s and limit_s + grace_s))
