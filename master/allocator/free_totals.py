"""Cluster-wide totals of free resources, updated incrementally per agent."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from mesos_py.resources import Resources
from mesos_py.resources.reservation_keys import is_reserved, plain_name, role_of

# Pool of agents that are excluded from all totals.
UNCOUNTED: Final = None
# Pool of agents available to every role.
SHARED: Final = ""


def reserved_scalars(bundle: Resources) -> dict[str, dict[str, int]]:
    """Group the reserved scalars of `bundle` by role and resource name."""
    found: dict[str, dict[str, int]] = {}
    for key, milli in bundle.scalars.items():
        if is_reserved(key):
            amounts, name = found.setdefault(role_of(key), {}), plain_name(key)
            amounts[name] = amounts.get(name, 0) + milli
    return found


class FreeTotals:
    """Running totals of free scalars on active agents, in thousandths.

    Attributes:
        pools: The totals by pool. Each agent belongs to one pool: SHARED, the role that it is
            dedicated to, or UNCOUNTED.
        reserved: The totals of the reserved scalars, by role.
    """

    def __init__(self) -> None:
        self.pools: dict[str, dict[str, int]] = {}
        self.reserved: dict[str, dict[str, int]] = {}
        self._agents: dict[str, tuple[str | None, Resources]] = {}

    def put(self, agent_id: str, pool: str | None, free: Resources) -> None:
        """Replace the agent's contribution with its current free resources."""
        known = self._agents.get(agent_id)
        if known is None or known[0] != pool or known[1] is not free:
            if known is not None:
                self._count(known[0], known[1], -1)
            self._agents[agent_id] = pool, free
            self._count(pool, free, 1)

    def drop(self, agent_id: str) -> None:
        if known := self._agents.pop(agent_id, None):
            self._count(known[0], known[1], -1)

    def _count(self, pool: str | None, free: Resources, sign: int) -> None:
        if pool is not None and free.scalars:
            _add(self.pools, pool, free.scalars, sign)
        for role, amounts in reserved_scalars(free).items() if free.has_reserved else ():
            _add(self.reserved, role, amounts, sign)


def _add(
    sums_of: dict[str, dict[str, int]], key: str, amounts: Mapping[str, int], sign: int
) -> None:
    """Add or subtract scalars under `key`, dropping entries that reach zero."""
    sums = sums_of.setdefault(key, {})
    for name, milli in amounts.items():
        left = sums.get(name, 0) + sign * milli
        if left:
            sums[name] = left
        else:
            sums.pop(name, None)
    if not sums:
        del sums_of[key]
