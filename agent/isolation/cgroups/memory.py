"""The memory controller: hard limits, usage statistics and OOM kill counts."""

from __future__ import annotations

import errno
from typing import Final

from agent.isolation.base import Limitation
from agent.isolation.cgroups.controller import Controller
from agent.isolation.cgroups.files import (
    CgroupError,
    EventSource,
    Group,
    watch_v1,
    watch_v2,
)
from agent.isolation.cgroups.layout import Hierarchy
from agent.isolation.cgroups.options import Options
from agent.isolation.cgroups.parents import ParentTotal
from agent.isolation.cgroups.stat_parsing import MIB, number, parse_keyed
from mesos_py.model.minimum_size import MIN_MEM_MB
from mesos_py.resources import Resources
from mesos_py.resources.vector import MILLI
from mesos_py.telemetry import logs
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent.isolation.cgroups")

MIN_BYTES: Final = MIN_MEM_MB * MIB
# Headroom required to lower a v2 limit. Unlike v1, it OOM-kills instead of refusing.
HEADROOM_BYTES: Final = 4 * MIB
_MAX_BYTES: Final = 2**63 - 1


def limit_bytes(resources: Resources) -> int:
    return max(resources.scalars.get("mem", 0) * MIB // MILLI, MIN_BYTES)


def unreclaimable_bytes(group: Group) -> int:
    """Return a v2 cgroup's usage without the clean caches, which a lower limit just evicts."""
    used = number(group.read_or_none("memory.current")) or 0
    stat = parse_keyed(group.read_or_none("memory.stat"))
    # Unlike `file`, the two lists exclude tmpfs and locked pages.
    cached = sum(stat.get(key, 0) for key in ("active_file", "inactive_file", "slab_reclaimable"))
    dirty = stat.get("file_dirty", 0) + stat.get("file_writeback", 0)
    return max(used - max(cached - dirty, 0), 0)


class Memory(Controller):
    name = "memory"

    def __init__(self, hierarchy: Hierarchy, options: Options) -> None:
        super().__init__(hierarchy, options)
        # v1's soft limit does not depend on the parents.
        self._parents = (
            None if self.v1 else ParentTotal(hierarchy.chain, "memory.low", int, _MAX_BYTES)
        )

    def recover(self, container_id: str, resources: Resources) -> None:
        self._protect(container_id, limit_bytes(resources))

    def forget(self, container_id: str) -> None:
        self._protect(container_id, 0)

    def _protect(self, container_id: str, amount: int) -> None:
        if self._parents is not None:
            self._parents.set(container_id, amount)

    def update(self, container_id: str, resources: Resources) -> None:
        group = self.group(container_id)
        target = limit_bytes(resources)
        # Memory below the soft limit is reclaimed last under host pressure.
        try:
            group.write("memory.soft_limit_in_bytes" if self.v1 else "memory.low", target)
        except CgroupError as error:
            if error.number not in (errno.EOPNOTSUPP, errno.ENOENT):
                raise
        self._protect(container_id, target)
        current_limit = self.limit(group)
        if self.v1:
            lowered = self._set_v1(
                group, target, grows=current_limit is not None and target > current_limit
            )
        else:
            lowered = self._set_v2(group, target, current_limit)
        if not lowered:
            # As in Mesos, keep the old limit. The next update tries again.
            log.warning(
                "cannot lower memory limit below current usage",
                container=container_id,
                limit=current_limit,
                wanted=target,
            )

    def _set_v1(self, group: Group, target: int, *, grows: bool) -> bool:
        names = ["memory.limit_in_bytes"]
        if self.options.limit_swap:
            names.append("memory.memsw.limit_in_bytes")
        if grows:
            names.reverse()  # the memsw limit must never be below the memory limit
        try:
            for name in names:
                group.write(name, target)
        except CgroupError as error:
            if error.number == errno.EBUSY:
                return False
            raise
        return True

    def _set_v2(self, group: Group, target: int, current_limit: int | None) -> bool:
        if self.options.limit_swap:
            group.write("memory.swap.max", 0)
        shrinks = current_limit is None or target < current_limit
        if shrinks and unreclaimable_bytes(group) + HEADROOM_BYTES > target:
            return False
        group.write("memory.max", target)
        return True

    def limit(self, group: Group) -> int | None:
        """Return the current hard limit in bytes, or None if there is none."""
        return number(group.read_or_none("memory.limit_in_bytes" if self.v1 else "memory.max"))

    def peak(self, group: Group) -> int | None:
        return number(group.read_or_none("memory.max_usage_in_bytes" if self.v1 else "memory.peak"))

    def final_usage(self, container_id: str) -> dict[str, float]:
        found = {
            "memory_peak_bytes": self.peak(self.group(container_id)),
            "memory_oom_kills": self.kills(container_id),
        }
        return {name: value for name, value in found.items() if value is not None}

    def usage(self, container_id: str) -> dict[str, float]:
        group = self.group(container_id)
        stat = parse_keyed(group.read_or_none("memory.stat"))
        current = group.read_or_none("memory.usage_in_bytes" if self.v1 else "memory.current")
        if current is None:
            return {}
        found = {
            "memory_bytes": number(current),
            "memory_rss_bytes": stat.get("total_rss" if self.v1 else "anon"),
            "memory_cache_bytes": stat.get("total_cache" if self.v1 else "file"),
            "memory_peak_bytes": self.peak(group),
            "memory_limit_bytes": self.limit(group),
            "memory_oom_kills": self.kills(container_id),
        }
        return {name: value for name, value in found.items() if value is not None}

    # ---- Out of memory -----------------------------------------------------------------

    def counts_oom_kills(self) -> bool:
        """Return whether the kernel counts OOM kills, which needs Linux 4.13 on v1."""
        if self.v1:
            return "oom_kill" in parse_keyed(
                self.hierarchy.agent.read_or_none("memory.oom_control")
            )
        return True

    def kills(self, container_id: str) -> int | None:
        """Return the container's OOM kill count, or None if its cgroup is gone."""
        group = self.group(container_id)
        if not self.v1:
            text = group.read_or_none("memory.events")
            return None if text is None else parse_keyed(text).get("oom_kill", 0)
        # The v1 counter is not hierarchical, and a task may have created child cgroups.
        own = group.read_or_none("memory.oom_control")
        if own is None:
            return None
        beneath = [each.read_or_none("memory.oom_control") for each in group.tree()[:-1]]
        return sum(parse_keyed(text).get("oom_kill", 0) for text in (own, *beneath))

    def oom_events(self, container_id: str) -> EventSource:
        """Subscribe to the container's OOM events. On v1, the event precedes the kill."""
        group = self.group(container_id)
        if self.v1:
            return watch_v1(group, "memory.oom_control")
        return watch_v2(group, "memory.events")

    def limitation(self, container_id: str, kills: int, *, fatal: bool) -> Limitation:
        """Build the Limitation that describes `kills` OOM kills in the container."""
        group = self.group(container_id)
        limit, peak = self.limit(group), self.peak(group)
        victims = "1 process" if kills == 1 else f"{kills} processes"
        amounts = f"limit {_mb(limit)}, peak {_mb(peak)}"
        if self._reached(group, limit, peak):
            text = f"Memory limit exceeded: {amounts}; the kernel killed {victims}"
        else:
            # The container was within its limit, but a parent cgroup or the host was not.
            text = f"Out of memory on the agent: the kernel killed {victims} ({amounts})"
        if not fatal:
            text += " of the task, which is still running"
        held = Resources({"mem": limit * MILLI // MIB} if limit is not None else {})
        reason = pb.TaskStatus.REASON_CONTAINER_LIMITATION_MEMORY
        return Limitation(reason, text, held, fatal=fatal)

    def _reached(self, group: Group, limit: int | None, peak: int | None) -> bool:
        if self.v1:
            # v1 has no better counter: this one includes successful reclaim at the limit.
            return bool(number(group.read_or_none("memory.failcnt")))
        events = parse_keyed(group.read_or_none("memory.events"))
        if "oom" in events:
            # `max` would also count successful reclaim at the limit.
            return bool(events["oom"])
        return limit is None or peak is None or peak >= limit


def _mb(amount: int | None) -> str:
    return "unknown" if amount is None else f"{amount / MIB:.0f} MB"
