"""Decide which containers get a raised CPU weight or a lowered process limit. No I/O."""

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
        """Credit `cpus` for `elapsed_s` seconds, and debit the `used_s` CPU seconds consumed."""
        change_s = cpus * elapsed_s - used_s
        if not self.is_within:
            # A container that is over budget has already lost its raised CPU weight. It can exceed
            # its allocation only by using idle CPUs, so do not charge it for the excess.
            change_s = max(change_s, 0.0)
        self.credit_s = min(self.credit_s + change_s, cpus * BURST_S)
        self.is_within = self.credit_s > (0.0 if self.is_within else cpus * BURST_S / 2)


class Pool(NamedTuple):
    """A pool of process IDs: the maximum number of processes and threads, and the number free."""

    size: int
    free: int

    @property
    def is_scarce(self) -> bool:
        """Whether over half of the PIDs are in use.

        Only then can one tenant hold more PIDs than remain free.
        """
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
            # A small container may grow to `level` processes. A larger container is capped at its
            # size when it was first restricted, plus `slack` PIDs so that it can still replace its
            # threads.
            slack = max(level // (8 * len(greedy)), 2)
            limits |= {name: max(level, self._anchors[name] + slack) for name in own}
        if (missing := pool.size / 16 - pool.free) <= 0:
            self._before = {name: own[name] for own in tenants.values() for name in own}
        return Restrictions(limits, self._victims(greedy, floor, missing))

    def _victims(self, greedy: list[dict[str, int]], floor: float, missing: float) -> list[str]:
        """Choose containers to kill in order to free `missing` PIDs.

        Each victim is the container that has grown most, within the tenant that has grown most.
        """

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
