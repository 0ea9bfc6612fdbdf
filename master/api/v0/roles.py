"""Resource usage of each role and its descendants, for /roles.

Quantities are in thousandths. As in Mesos, ranges and sets count as their number of items.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

from master.core.state.cluster import Cluster
from mesos_py.http.json_models import reserved_by_role
from mesos_py.policy import ancestors
from mesos_py.resources import Resources, ranges
from mesos_py.resources.overlap import without


@dataclass(slots=True)
class RoleUsage:
    """One role's usage. `held` includes offers; `unused` is reserved but not allocated."""

    offered: Counter[str] = field(default_factory=Counter)
    held: Counter[str] = field(default_factory=Counter)
    reserved: Counter[str] = field(default_factory=Counter)
    unused: Counter[str] = field(default_factory=Counter)


class RoleUsages:
    """The current usage of all roles."""

    def __init__(self, c: Cluster) -> None:
        self._ledger = c.ledger
        self._found: dict[str, RoleUsage] = {}
        for offer in c.offers.values():
            plain = offer.resources.plain
            counted = _item_counts(plain)
            for usage in self._of(offer.role):
                usage.offered.update(plain.scalars)
                usage.offered.update(counted)
                usage.held.update(counted)
        # Sum per role first, so that ancestors are visited once per role and not once per agent.
        held: dict[str, Counter[str]] = {}
        for agent in c.agents.values():
            for holder, bundle in c.ledger.allocations(agent.agent_id).items():
                plain = bundle.plain
                if plain.ranges or plain.sets:
                    held.setdefault(holder.role, Counter()).update(_item_counts(plain))
            if agent.total.has_reserved and agent.unreachable is None:
                # Subtract with `without`, which stops at zero. Paused tasks lend their CPUs, so
                # more CPUs can be allocated than the agent has.
                unused = without(agent.total, c.ledger.allocated(agent.agent_id))
                self._reserve(agent.total, unused)

        for role, counted in held.items():
            for usage in self._of(role):
                usage.held.update(counted)

    def of(self, role: str) -> RoleUsage:
        found = self._found.get(role, RoleUsage())
        held = found.held + Counter(self._ledger.held_under(role))
        return RoleUsage(found.offered, held, found.reserved, found.unused)

    def _of(self, role: str) -> list[RoleUsage]:
        return [self._found.setdefault(name, RoleUsage()) for name in ancestors(role)]

    def _reserve(self, whole: Resources, unused: Resources) -> None:
        for role, own in reserved_by_role(whole).items():
            for usage in self._of(role):
                usage.reserved.update({**own.plain.scalars, **_item_counts(own.plain)})
        for role, own in reserved_by_role(unused).items():
            for usage in self._of(role):
                usage.unused.update({**own.plain.scalars, **_item_counts(own.plain)})


def _item_counts(plain: Resources) -> Mapping[str, int]:
    """Return the item counts of range and set resources, in thousandths."""
    return {
        **{name: 1000 * ranges.count(some) for name, some in plain.ranges.items()},
        **{name: 1000 * len(items) for name, items in plain.sets.items()},
    }
