"""Raise a service's CPU weight while it stays within its allocation.

`cpu.idle` on batch containers would protect services too, but all idle cgroups have the same
weight, so batch tasks would no longer get CPU time in proportion to their allocations.
"""

from __future__ import annotations

import contextlib
import os
from collections import defaultdict
from collections.abc import Sequence
from typing import Final, NamedTuple

from agent.governor.hogs import Hogs
from agent.governor.members import Member
from agent.governor.rules import BURST_S, Budget
from agent.isolation.cgroups import cpu
from agent.isolation.cgroups.files import CgroupError, Group
from agent.isolation.cgroups.stat_parsing import number, parse_keyed
from mesos_py.resources.vector import MILLI

# The multiplier for a service's CPU weight. A higher value would starve batch work when processes
# outside the agent use some of the cores.
FACTOR: Final = 50


class _Weights(NamedTuple):
    file: str
    normal: int
    raised: int


class _Account(NamedTuple):
    budget: Budget
    used_s: float
    at_s: float


class ServicePrecedence:
    """Raises and restores the cgroup CPU weights of services. Its methods do blocking I/O."""

    def __init__(self, usable_cpus: float, offered_cpus: float) -> None:
        self._usable_cpus = usable_cpus
        self._offered_cpus = offered_cpus
        self._accounts: dict[Group, _Account] = {}
        self._raised: dict[Group, _Weights] = {}
        self._hogs = Hogs()

    def __len__(self) -> int:
        return len(self._raised)

    def recover(self, members: Sequence[Member]) -> None:
        """Track recovered containers, whose threads may still be set to SCHED_IDLE."""
        self._hogs.recover(group for each in members for group in each.cgroups("cpu")[:1])

    def adjust(self, members: Sequence[Member], now_s: float) -> None:
        """Measure each service's CPU use, and raise its weight if it is within its allocation."""
        has_service = any(each.is_service for each in members)
        chosen = (
            {e.cgroups("cpu")[0]: e for e in self._choose(members, now_s)} if has_service else {}
        )
        self._accounts = {key: each for key, each in self._accounts.items() if each.at_s == now_s}
        for group in self._raised.keys() - chosen.keys():
            # Ignore errors, because the container may have exited and its cgroup may be gone.
            with contextlib.suppress(CgroupError):
                self._restore(group)
        for group, member in chosen.items():
            with contextlib.suppress(CgroupError):
                self._raise(group, member.milli_cpus)
        # Set CPU-bound containers to SCHED_IDLE only when running as root, because only root can
        # undo that policy.
        others = members if chosen and not os.geteuid() else ()
        rivals = {g: e.milli_cpus for e in others for g in e.cgroups("cpu")[:1] if g not in chosen}
        self._hogs.adjust(rivals, now_s)

    def _choose(self, members: Sequence[Member], now_s: float) -> list[Member]:
        # On an overcommitted agent, an allocated CPU is worth less than a core.
        allocated = min(sum(each.milli_cpus for each in members) / MILLI, self._offered_cpus)
        per_milli = self._usable_cpus / max(allocated, self._usable_cpus) / MILLI
        parents: dict[Group, list[Member]] = defaultdict(list)
        for each in members:
            if each.cgroups("cpu") and (accounted := each.cgroups("cpuacct")):
                parents[accounted[1]].append(each)
        # Docker containers and other containers have separate parent cgroups. If one parent exceeds
        # its CPU budget, raise no weights under the other parent. A service with a raised weight
        # takes most of its parent's share, which would leave its siblings too little to compete
        # with the busy parent.
        hogs = {
            parent
            for parent, below in parents.items()
            if not self._charge(parent, per_milli * sum(e.milli_cpus for e in below), now_s)
        }
        return [
            each
            for parent, below in parents.items()
            for each in below
            if each.is_service
            and self._charge(each.cgroups("cpuacct")[0], per_milli * each.milli_cpus, now_s)
            and hogs <= {parent}
        ]

    def _charge(self, group: Group, cpus: float, now_s: float) -> bool:
        """Deduct a cgroup's recent CPU time from its `Budget`. Return True if within budget."""
        if (used_s := _cpu_seconds(group)) is None:
            return False
        last = self._accounts.get(group) or _Account(Budget(cpus * BURST_S), used_s, now_s)
        last.budget.charge(cpus, now_s - last.at_s, used_s - last.used_s)
        self._accounts[group] = _Account(last.budget, used_s, now_s)
        return last.budget.is_within

    def _raise(self, group: Group, milli_cpus: int) -> None:
        is_v1 = group.has("cpu.shares")
        name, convert = ("cpu.shares", cpu.shares) if is_v1 else ("cpu.weight", cpu.weight)
        # Base the weight on at least one CPU, because even a small service needs a whole core while
        # it answers a request.
        raised = convert(FACTOR * max(milli_cpus, MILLI))
        # Read the weight every time, because resizing the container or reloading systemd overwrites
        # it.
        current, known = int(group.read(name)), self._raised.get(group)
        if known is not None and current == known.raised:
            normal = known.normal
        else:
            # An agent that crashed may have left the weight raised.
            normal = convert(milli_cpus) if current == raised else current
        self._raised[group] = _Weights(name, normal, raised)
        if current != raised:
            group.write(name, raised)

    def _restore(self, group: Group) -> None:
        name, normal, raised = self._raised.pop(group)
        if int(group.read(name)) == raised:
            group.write(name, normal)


def _cpu_seconds(group: Group) -> float | None:
    if (nanoseconds := number(group.read_or_none("cpuacct.usage"))) is not None:
        return nanoseconds / 1e9
    microseconds = parse_keyed(group.read_or_none("cpu.stat")).get("usage_usec")
    return None if microseconds is None else microseconds / 1e6
