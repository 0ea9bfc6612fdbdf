"""Raise the CPU weights of services, and lower those of the two parties to a CPU loan.

`cpu.idle` on batch containers would protect services too, but all idle cgroups have the same
weight, so batch tasks would no longer get CPU time in proportion to their allocations.
"""

from __future__ import annotations

import contextlib
import math
import os
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from agent.governor.hogs import Hogs
from agent.governor.members import Member
from agent.governor.rules import BURST_S, Budget
from agent.isolation.cgroups import cpu
from agent.isolation.cgroups.files import CgroupError, Group
from agent.isolation.cgroups.parents import write_chain
from agent.isolation.cgroups.stat_parsing import number, parse_keyed
from mesos_py.resources.vector import MILLI

# The multiplier for a service's CPU weight. A higher value would starve batch work when processes
# outside the agent use some of the cores.
FACTOR: Final = 50
# Parent cgroups are weighted for this long after a loan, to include containers that were starting.
_SETTLE_S: Final = 10.0


class _Weights(NamedTuple):
    file: str
    normal: int
    changed: int


class _Account(NamedTuple):
    budget: Budget
    used_s: float
    at_s: float


class CpuWeights:
    """Changes and restores the CPU weights of cgroups. Its methods do blocking I/O.

    Its length is the number of services whose weight is raised.
    """

    def __init__(
        self, usable_cpus: float, offered_cpus: float, *, favours_services: bool = True
    ) -> None:
        self._usable_cpus = usable_cpus
        self._offered_cpus = offered_cpus
        self._favours_services = favours_services
        self._accounts: dict[Group, _Account] = {}
        self._changed: dict[Group, _Weights] = {}
        self._raised = 0
        self._weigh_parents_until_s = -math.inf
        self._hogs = Hogs()

    def __len__(self) -> int:
        return self._raised

    def recover(self, members: Sequence[Member]) -> None:
        """Undo the SCHED_IDLE policies and the lowered weights that a crashed agent has left."""
        groups = {group: each for each in members for group in each.cgroups("cpu")[:1]}
        self._hogs.recover(groups if self._favours_services else ())
        for group, each in groups.items():
            with contextlib.suppress(CgroupError):
                if each.has_lent:
                    name, convert = _setting(group)
                    group.write(name, convert(each.milli_cpus))

    def adjust(self, members: Sequence[Member], now_s: float) -> None:
        """Apply the loans, and raise the weight of each service that is within its allocation."""
        has_service = self._favours_services and any(each.is_service for each in members)
        chosen = (
            {e.cgroups("cpu")[0]: e for e in self._choose(members, now_s)} if has_service else {}
        )
        self._accounts = {key: each for key, each in self._accounts.items() if each.at_s == now_s}
        # Base a service's weight on at least one CPU, because even a small service needs a whole
        # core while it answers a request.
        raised = {g: (e.milli_cpus, FACTOR * max(e.milli_cpus, MILLI)) for g, e in chosen.items()}
        parties = {g: e for e in members if e.ceded for g in e.cgroups("cpu")[:1]}
        self._apply({g: (e.milli_cpus, e.kept_cpus) for g, e in parties.items()} | raised)
        self._raised = len(raised)
        if parties:
            self._weigh_parents_until_s = now_s + _SETTLE_S
        if now_s <= self._weigh_parents_until_s:
            _weigh_parents(members)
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
            if not self._charge(parent, per_milli * sum(e.kept_cpus for e in below), now_s)
        }
        return [
            each
            for parent, below in parents.items()
            for each in below
            if each.is_service
            and self._charge(each.cgroups("cpuacct")[0], per_milli * each.kept_cpus, now_s)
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

    def _apply(self, wanted: Mapping[Group, tuple[int, int]]) -> None:
        """Change the weights in `wanted`, and restore all others.

        `wanted` has each cgroup's allocated milli-CPUs, and the milli-CPUs to weight it for.
        """
        for group in self._changed.keys() | wanted.keys():
            # Ignore errors, because the container may have exited and its cgroup may be gone.
            with contextlib.suppress(CgroupError):
                if group in wanted:
                    self._change(group, *wanted[group])
                else:
                    self._restore(group)

    def _change(self, group: Group, allocated: int, wanted: int) -> None:
        name, convert = _setting(group)
        # Read the weight every time, because resizing the container or reloading systemd overwrites
        # it.
        current, known, changed = int(group.read(name)), self._changed.get(group), convert(wanted)
        if known is not None and current == known.changed:
            normal = known.normal
        else:
            # An agent that crashed may have left the weight changed.
            normal = convert(allocated) if current == changed else current
        self._changed[group] = _Weights(name, normal, changed)
        if current != changed:
            group.write(name, changed)

    def _restore(self, group: Group) -> None:
        name, normal, changed = self._changed.pop(group)
        if int(group.read(name)) == changed:
            group.write(name, normal)


def _setting(group: Group) -> tuple[str, Callable[[int], int]]:
    return ("cpu.shares", cpu.shares) if group.has("cpu.shares") else ("cpu.weight", cpu.weight)


def _weigh_parents(members: Sequence[Member]) -> None:
    """Weight the agent's cgroups without counting lent CPUs twice.

    Docker containers have a parent cgroup of their own, which competes with that of other tasks.
    """
    totals: Counter[tuple[Group, ...]] = Counter()
    for each in members:
        if ancestors := each.cgroups("cpu")[1:-1]:
            totals[tuple(reversed(ancestors[:2]))] += each.kept_cpus
    for chain, milli in totals.items():
        with contextlib.suppress(CgroupError):
            name, convert, limit = cpu.parent_setting(1 if chain[-1].has("cpu.shares") else 2)
            write_chain(chain, name, convert(milli), limit)


def _cpu_seconds(group: Group) -> float | None:
    if (nanoseconds := number(group.read_or_none("cpuacct.usage"))) is not None:
        return nanoseconds / 1e9
    microseconds = parse_keyed(group.read_or_none("cpu.stat")).get("usage_usec")
    return None if microseconds is None else microseconds / 1e6
