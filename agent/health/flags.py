"""Flags for the agent's own health checks."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from mesos_py.config import flags
from mesos_py.config.flags import at_least, between, flag


@dataclass(frozen=True, kw_only=True)
class HealthFlags:
    """Health check flags, inherited by `AgentFlags`."""

    health_interval_s: float = flag(
        10.0,
        kind=flags.duration_s,
        check=between(0.05, 3600),
        group="Agent health",
        help="Interval between runs of each health check",
    )
    health_timeout_s: float = flag(
        30.0,
        kind=flags.duration_s,
        check=between(0.1, 3600),
        group="Agent health",
        help="Time after which an unfinished health check fails",
    )
    health_script: Path | None = flag(
        None,
        kind=flags.path,
        group="Agent health",
        help="Program to run as a health check; the agent takes no new tasks while it fails",
    )
    health_min_free_disk_bytes: int | None = flag(
        None,
        kind=flags.size_bytes,
        group="Agent health",
        help="Free space that the work directory needs for new tasks; 0 disables the check "
        "(default: the lesser of 2GB and 5%)",
    )
    health_min_free_inodes: int | None = flag(
        None,
        kind=flags.integer,
        check=at_least(0),
        group="Agent health",
        help="Free inodes that the work directory needs for new tasks; 0 disables the check "
        "(default: the lesser of 5000 and 5%)",
    )
