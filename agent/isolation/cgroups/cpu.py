"""The cpu controller: proportional shares and an optional CFS quota."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from agent.isolation.cgroups.controller import Controller
from agent.isolation.cgroups.files import Group
from agent.isolation.cgroups.layout import Hierarchy
from agent.isolation.cgroups.options import Options
from agent.isolation.cgroups.parents import ParentTotal
from agent.isolation.cgroups.stat_parsing import number, parse_keyed
from mesos_py.resources import Resources
from mesos_py.resources.vector import MILLI

# Same values as in Mesos.
SHARES_PER_CORE: Final = 1024
MIN_SHARES: Final = 2
MAX_SHARES: Final = 262_144
WEIGHT_PER_CORE: Final = 100
MIN_WEIGHT: Final = 1
# The kernel's maximum (100 cores). Mesos fails above it; we clamp.
MAX_WEIGHT: Final = 10_000
PERIOD_US: Final = 100_000
MIN_QUOTA_US: Final = 1_000


class Cpu(Controller):
    name = "cpu"

    def __init__(self, hierarchy: Hierarchy, options: Options) -> None:
        super().__init__(hierarchy, options)
        self._parents = ParentTotal(hierarchy.chain, *parent_setting(hierarchy.version))

    def recover(self, container_id: str, resources: Resources) -> None:
        self._parents.set(container_id, resources.scalars.get("cpus", 0))

    def forget(self, container_id: str) -> None:
        self._parents.set(container_id, 0)

    def update(self, container_id: str, resources: Resources) -> None:
        group = self.group(container_id)
        milli = resources.scalars.get("cpus", 0)
        quota_us = max(PERIOD_US * milli // MILLI, MIN_QUOTA_US)
        self._set_weight(group, milli)
        self._parents.set(container_id, milli)
        if self.v1:
            if self.options.quota:
                group.write("cpu.cfs_period_us", PERIOD_US)
                group.write("cpu.cfs_quota_us", quota_us)
        elif self.options.quota:
            group.write("cpu.max", f"{quota_us} {PERIOD_US}")

    def _set_weight(self, group: Group, milli: int) -> None:
        if self.v1:
            group.write("cpu.shares", shares(milli))
        else:
            group.write("cpu.weight", weight(milli))

    def final_usage(self, container_id: str) -> dict[str, float]:
        return {} if self.v1 else self.usage(container_id)

    def usage(self, container_id: str) -> dict[str, float]:
        group = self.group(container_id)
        stat = parse_keyed(group.read_or_none("cpu.stat"))
        found: dict[str, float] = {}
        if "user_usec" in stat and "system_usec" in stat:  # v2 only; v1 uses cpuacct
            found["cpu_user_seconds"] = stat["user_usec"] / 1e6
            found["cpu_system_seconds"] = stat["system_usec"] / 1e6
        if not self.options.quota:
            return found
        for field, name in (
            ("nr_periods", "cpu_periods"),
            ("nr_throttled", "cpu_throttled_periods"),
        ):
            if field in stat:
                found[name] = stat[field]
        if "throttled_usec" in stat:
            found["cpu_throttled_seconds"] = stat["throttled_usec"] / 1e6
        elif "throttled_time" in stat:
            found["cpu_throttled_seconds"] = stat["throttled_time"] / 1e9
        text = group.read_or_none("cpu.cfs_quota_us" if self.v1 else "cpu.max")
        quota_us = number(text.split()[0]) if text and text.strip() else None
        if quota_us is not None:
            found["cpu_limit_cores"] = quota_us / PERIOD_US
        return found


def shares(milli: int) -> int:
    return min(max(SHARES_PER_CORE * milli // MILLI, MIN_SHARES), MAX_SHARES)


def weight(milli: int) -> int:
    return min(max(WEIGHT_PER_CORE * milli // MILLI, MIN_WEIGHT), MAX_WEIGHT)


# A parent keeps at least the kernel's default of one core, or small tasks would starve beside the
# host's other processes.


def parent_shares(milli: int) -> int:
    return shares(max(milli, MILLI))


def parent_weight(milli: int) -> int:
    return weight(max(milli, MILLI))


def parent_setting(version: int) -> tuple[str, Callable[[int], int], int]:
    """Return a parent cgroup's weight file, its conversion from milli-CPUs and its maximum."""
    if version == 1:
        return "cpu.shares", parent_shares, MAX_SHARES
    return "cpu.weight", parent_weight, MAX_WEIGHT
