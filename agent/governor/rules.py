"""Decide who has precedence on the CPU, and who must stop creating processes. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

# A budget saves up at most this many seconds of its allocation.
BURST_S: Final = 2.0
# Even a restricted container can run a shell pipeline or a health check.
MIN_PIDS: Final = 16


@dataclass
class Budget:
    """A token bucket of CPU seconds that fills at the rate of an allocation."""

    credit_s: float
    is_within: bool = True

    def charge(self, cpus: float, elapsed_s: float, used_s: float) -> None:
        """Account for an interval in which `used_s` CPU seconds were used."""
        change_s = cpus * elapsed_s - used_s
        if not self.is_within:
            # At its normal weight, a container exceeds its allocation only on spare CPU time.
            change_s = max(change_s, 0.0)
        self.credit_s = min(self.credit_s + change_s, cpus * BURST_S)
        self.is_within = self.credit_s > (0.0 if self.is_within else cpus * BURST_S / 2)


class Pool(NamedTuple):
    """A limit on processes and threads, and how much of it is unused."""

    size: int
    free: int

    @property
    def is_scarce(self) -> bool:
        """Whether a tenant could hold more than is free."""
        return self.free < self.size / 2


class Restrictions(NamedTuple):
    """Temporary process limits by container, and the containers to kill."""

    limits: dict[str, int]
    victims: list[str]


def restrict(pool: Pool, tenants: Mapping[str, Mapping[str, int]]) -> Restrictions:
    """Restrict each tenant that holds more than is free, given its containers' process counts.

    The first greedy tenant thus stops at half of the pool and the second at a quarter, so some is
    always left. This is the dynamic threshold by which switches share their packet buffers.
    """
    # The floor spares modest tenants if something other than a task has used up the pool.
    floor = pool.size / (4 * max(len(tenants), 1))
    greedy = [dict(own) for own in tenants.values() if sum(own.values()) > max(pool.free, floor)]
    limits = {name: max(pool.free // (2 * len(own)), MIN_PIDS) for own in greedy for name in own}
    # Processes can multiply between two checks, and a limit takes none back.
    victims, free = [], pool.free
    while greedy and free < pool.size / 16:
        own = max(greedy, key=lambda each: sum(each.values()))
        if sum(own.values()) <= floor:
            break
        victims.append(max(own, key=own.__getitem__))
        free += own.pop(victims[-1])
    return Restrictions(limits, victims)
