"""Victim policies, which choose the tasks to kill when resources are revoked.

A policy is a pure function that returns the cost of killing one task. The built-in allocators pick
the cheapest tasks until the demand fits, and compare total costs between agents. The allocator
decides which tasks are eligible, by the shares of their users.

Register a third-party policy in the entry-point group `mesos_py.victims` and select it with
`--revocation`. It must pass `mesos_py.testing.victims_contract`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from mesos_py.allocation import Tenant

# The policy name that disables revocation.
OFF: Final = "off"


@dataclass(frozen=True, slots=True)
class Victim:
    """A candidate task for a victim policy to score.

    Attributes:
        tenant: The task.
        ran_s: Seconds since launch, or infinity if unknown.
        share: The largest fraction of any resource of the cluster that the task holds.
        over: How far the task's user is above its fair share, as a fraction of the cluster. The
            user's usage includes this task.
    """

    tenant: Tenant
    ran_s: float
    share: float
    over: float


# Returns a cost from 0 to infinity that must not decrease when `over` decreases. It is called for
# every candidate, so it must be fast. If it raises, the task is spared.
type VictimPolicy = Callable[[Victim], float]


def least_work(victim: Victim) -> float:
    """Prefer the task that loses the least work, measured as its size times its run time.

    A declared `revocation_cost` replaces the run time if the cost is lower.
    """
    declared = victim.tenant.cost
    lost_s = victim.ran_s if declared is None else min(victim.ran_s, declared)
    return victim.share * lost_s if victim.share else 0.0


def youngest(victim: Victim) -> float:
    """Prefer the most recently launched tasks, whatever their size."""
    return victim.ran_s


def most_over(victim: Victim) -> float:
    """Prefer tasks of the user that is furthest above its fair share."""
    return max(1.0 - victim.over, 0.0)


def cost(victim: Victim) -> float:
    """Use `TaskInfo.revocation_cost`, or the task's running time in seconds if that is unset."""
    declared = victim.tenant.cost
    return victim.ran_s if declared is None else declared


POLICIES: Final[Mapping[str, VictimPolicy]] = {
    "least-work": least_work,
    "youngest": youngest,
    "most-over": most_over,
    "cost": cost,
}
