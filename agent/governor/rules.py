"""Decide who has precedence on the CPU, and who must stop creating processes. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

# A CPU `Budget` can accumulate at most this many seconds of unused allocation.
BURST_S: Final = 2.0
# The lowest process limit to impose, which still allows a shell pipeline or a health check.
MIN_PIDS: Final = 16


@dataclass
class Budget:
    """A token bucket of CPU seconds that fills at the rate of a container's allocated CPUs."""

    credit_s: float
    is_within: bool = True

    def charge(self, cpus: float, elapsed_s: float, used_s: float) -> None:
        """Account for an interval in which `used_s` CPU seconds were used."""
        change_s = cpus * elapsed_s - used_s
        if not self.is_within:
            # A container that is over budget runs at its normal weight, so any use above its
            # allocation is spare CPU time. Do not charge for that time.
            change_s = max(change_s, 0.0)
        self.credit_s = min(self.credit_s + change_s, cpus * BURST_S)
        self.is_within = self.credit_s > (0.0 if self.is_within else cpus * BURST_S / 2)


class Pool(NamedTuple):
    """A limit on processes and threads, and how much of it is unused."""

    size: int
    free: int

    @property
    def is_scarce(self) -> bool:
        """Whether over half of the PIDs are in use, so one tenant could hold more than are free."""
        return self.free < self.size / 2


class Restrictions(NamedTuple):
    """Temporary process limits by container, and the containers to kill."""

    limits: dict[str, int]
    victims: list[str]


class PidRationing:
    """Restricts each tenant that holds more process IDs than are free.

    For example, the first tenant that forks endlessly stops at about half of the PIDs, and the
    second at about a quarter, so some PIDs always stay free. This is the dynamic threshold
    algorithm by which network switches share their packet buffers.
    """

    def __init__(self) -> None:
        # Each restricted container's process count when its restriction began.
        self._anchors: dict[str, int] = {}
        # Each container's process count at the last check that found enough free PIDs.
        self._before: dict[str, int] = {}

    def restrict(self, pool: Pool, tenants: Mapping[str, Mapping[str, int]]) -> Restrictions:
        """Decide the restrictions from the process counts of each tenant's containers."""
        # Never restrict a tenant with at most `floor` processes. This protects small tenants if
        # something other than a task has used up the PIDs.
        floor = pool.size / (4 * max(len(tenants), 1))
        greedy = [
            dict(own) for own in tenants.values() if sum(own.values()) > max(pool.free, floor)
        ]
        self._anchors = {n: self._anchors.get(n, own[n]) for own in greedy for n in own}
        limits: dict[str, int] = {}
        for own in greedy:
            level = max(pool.free // (2 * len(own)), MIN_PIDS)
            # Small containers may grow to `level`. Larger containers get `slack` extra PIDs, so
            # that they can replace their threads.
            slack = max(level // (8 * len(greedy)), 2)
            limits |= {name: max(level, self._anchors[name] + slack) for name in own}
        if (missing := pool.size / 16 - pool.free) <= 0:
            self._before = {name: own[name] for own in tenants.values() for name in own}
        return Restrictions(limits, self._victims(greedy, floor, missing))

    def _victims(self, greedy: list[dict[str, int]], floor: float, missing: float) -> list[str]:
        """Choose containers to kill, most growth first, until `missing` PIDs would be freed."""

        def growth(counts: Mapping[str, int]) -> tuple[int, int]:
            total = sum(counts.values())
            return total - sum(self._before.get(name, 0) for name in counts), total

        victims = []
        while missing > 0 and (greedy := [own for own in greedy if sum(own.values()) > floor]):
            own = max(greedy, key=growth)
            _, name = max((growth({name: count}), name) for name, count in own.items())
            victims.append(name)
            missing -= own.pop(name)
        return victims
