"""Configuration of a tracker."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Literal

import frameworks
from mesos_py import Resources
from mesos_py.errors import InvalidValue
from mesos_py.security.identity import Identity

# No CPUs: a worker is mostly idle, and even 0.1 would strand most of a core on each agent.
DEFAULT_NEEDS: Final = Resources.of(mem=128)
MAX_MIN_SLOTS: Final = 1_000_000


def _environment() -> dict[str, str]:
    """Return a worker environment that finds this package at the same path as the tracker."""
    return {"PYTHONPATH": str(Path(frameworks.__file__).parent.parent)}


@dataclass(frozen=True, slots=True, kw_only=True)
class TrackerOptions:
    """The settings of a tracker.

    Attributes:
        master: `host:port`, `h1:p1,h2:p2` or `zk://h1,h2/path`.
        state: URL or path of a directory dedicated to this tracker and its successors. Workers read
            job files from it.
        user: User to run tasks as; "" means the tracker's user.
        order: Job scheduling policy.
        standby: Whether several trackers share the state, with one active at a time.
        worker_python: Interpreter on agents, with this package installed.
        worker_env: Environment of workers and, minus this package's PYTHONPATH entry, of programs.
        rack_attribute: Agent attribute that holds the rack name.
        failover_s: The framework's failover timeout.
        cleanup_s: How long to try deleting a finished job's files from agents.
        connect_s: Timeout for finding a master, or None to wait forever.
        identity: The credentials for the master. Workers never receive them.

    See `core.options` for `worker_needs`, `max_workers`, `min_slots` and `idle_s`.
    """

    master: str
    state: str
    name: str = "mapreduce"
    role: str = "*"
    user: str = ""
    order: Literal["fair", "fifo", "priority"] = "fair"
    standby: bool = False
    worker_python: str = sys.executable
    worker_env: Mapping[str, str] = field(default_factory=_environment)
    worker_needs: Resources = DEFAULT_NEEDS
    max_workers: int | None = None
    min_slots: int = 0
    idle_s: float = 60.0
    rack_attribute: str = "rack"
    failover_s: float = 24 * 3600.0
    cleanup_s: float = 60.0
    connect_s: float | None = None
    identity: Identity = field(default_factory=Identity.from_environment, compare=False)

    def __post_init__(self) -> None:
        for name in ("master", "state", "name", "worker_python"):
            if not getattr(self, name):
                raise InvalidValue(name, "", "must not be empty")
        for name in ("idle_s", "failover_s", "cleanup_s"):
            if not 0 <= getattr(self, name) < 2**33:
                raise InvalidValue(name, getattr(self, name), "must be zero or more seconds")
        if not 0 <= self.min_slots <= MAX_MIN_SLOTS:
            raise InvalidValue("min_slots", self.min_slots, f"must be 0 to {MAX_MIN_SLOTS}")
        if os.sep in self.worker_python and not self.worker_python.startswith(os.sep):
            reason = "must be an absolute path or a command name in PATH"
            raise InvalidValue("worker_python", self.worker_python, reason)
