"""Flags of `mesos-py mapreduce tracker`."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from frameworks.mapreduce.tracker.options import TrackerOptions
from mesos_py import Resources
from mesos_py.base.master_address import DEFAULT_MASTER, MASTER_VARIABLE
from mesos_py.config import flags as config
from mesos_py.config.flags import at_least, flag
from mesos_py.config.textfiles import expand_file_uri
from mesos_py.errors import InvalidValue
from mesos_py.security.flags import GROUP, SecurityFlags
from mesos_py.security.identity import Identity
from mesos_py.telemetry import logs

ENV_PREFIX: Final = "MESOS_PY_MAPREDUCE_TRACKER_"


def _resources(text: str) -> None:
    needs = Resources.parse(text)
    if not needs.scalar("mem"):
        raise ValueError("must include mem")


@dataclass(frozen=True, kw_only=True)
class TrackerFlags(SecurityFlags):
    """Command-line configuration of a standalone tracker."""

    master: str = flag(
        DEFAULT_MASTER,
        kind=config.text,
        check=config.not_empty,
        secret=True,
        help=(
            "Master address: HOST:PORT, a comma-separated list, or a ZooKeeper URL: "
            "zk://[user:pass@]h1:p1,h2:p2/path "
            f"(default: {MASTER_VARIABLE}, the identity's, or {DEFAULT_MASTER})"
        ),
    )
    state: str = flag(
        config.REQUIRED,
        kind=config.text,
        check=config.not_empty,
        help=(
            "URL or path of the directory for jobs, shipped files and failover state; must "
            "be accessible to agents and clients"
        ),
    )
    ip: str = flag(
        "127.0.0.1",
        kind=config.text,
        check=config.not_empty,
        help="Address to listen on for clients",
    )
    port: int = flag(0, kind=config.port_number, help="Port to listen on; 0 picks a free port")
    port_file: Path | None = flag(
        None, kind=config.path, help="Write the port to this file once it is known"
    )
    order: str = flag(
        "fair",
        kind=config.choice("fair", "fifo", "priority"),
        help=(
            "Job scheduling policy: fair sharing weighted by priority, first in first out, "
            "or strict priority"
        ),
    )
    name: str = flag(
        "mapreduce", kind=config.text, check=config.not_empty, help="Name of the framework"
    )
    role: str = flag("*", kind=config.text, check=config.not_empty, help="Role to run under")
    user: str = flag(
        "", kind=config.text, help="User to run tasks as; defaults to the tracker's user"
    )
    standby: bool = flag(
        False,
        kind=config.boolean,
        help="Run as one of several trackers that share --state; only one is active at a time",
    )
    worker_resources: str = flag(
        "mem:128",
        kind=config.text,
        check=_resources,
        help="Resources for each worker, in addition to those of its tasks",
    )
    max_workers: int | None = flag(
        None, kind=config.integer, check=at_least(1), help="Maximum number of agents to use at once"
    )
    min_slots: int = flag(
        0,
        kind=config.integer,
        check=at_least(0),
        help=(
            "Number of tasks for which the master may revoke resources from other frameworks; "
            "0 means all running and waiting tasks"
        ),
    )
    idle_s: float = flag(
        60.0,
        kind=config.duration_s,
        check=at_least(0),
        help="How long to keep an idle worker for reuse",
    )
    rack_attribute: str = flag(
        "rack", kind=config.text, help="Agent attribute that holds the rack name"
    )
    worker_python: str = flag(
        "",
        kind=config.text,
        help=(
            "Python interpreter on agents, with mesos-py[mapreduce] installed; defaults to "
            "the tracker's interpreter path"
        ),
    )
    failover_s: float = flag(
        24 * 3600.0,
        kind=config.duration_s,
        check=at_least(0),
        help="How long tasks keep running while no tracker is connected",
    )
    allow_principals: str = flag(
        "",
        kind=config.text,
        group=GROUP,
        help=(
            "Comma-separated principals that may use the tracker in addition to its own. They can "
            "run any command as the tracker's user"
        ),
    )
    log_level: str = flag(
        "info", kind=config.choice(*logs.LEVELS), help="Minimum level logged to stderr"
    )
    log_format: str = flag("text", kind=config.choice(*logs.FORMATS), help="Log output format")


def options_of(flags: TrackerFlags, identity: Identity | None = None) -> TrackerOptions:
    """Convert flags to tracker options. Raises InvalidValue naming the flag."""
    try:
        return TrackerOptions(
            master=expand_file_uri("master", flags.master),
            state=flags.state,
            name=flags.name,
            role=flags.role,
            user=flags.user,
            order=flags.order,  # type: ignore[arg-type]
            standby=flags.standby,
            worker_needs=Resources.parse(flags.worker_resources),
            max_workers=flags.max_workers,
            min_slots=flags.min_slots,
            idle_s=flags.idle_s,
            rack_attribute=flags.rack_attribute,
            failover_s=flags.failover_s,
            worker_python=flags.worker_python or sys.executable,
            identity=identity or Identity.from_environment(master=flags.master),
        )
    except InvalidValue as error:
        raise InvalidValue(
            f"--{error.field.replace('_', '-')}", error.value, error.reason
        ) from None
