"""An index of the agents on which each need can run, and of their capacity."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping
from itertools import compress
from typing import Final, TypeAlias

from master.allocator.placement import exclusion, usable_by
from master.allocator.reservations import Reservations
from master.allocator.revocation.needs import Bundle
from master.allocator.revocation.quantities import Quantities, add, count_fitting, covers
from master.allocator.roles import Contender, Roster
from mesos_py.allocation import AgentRow
from mesos_py.policy import ancestors

# A set of agents, with one bit per position in the index.
Mask: TypeAlias = int

# A framework with more kinds of bundles counts as able to use all agents that it is offered.
MAX_KINDS: Final = 16
_MAX_CACHED: Final = 2000
_NO_RESERVATIONS: Final = Reservations({})
# Stands for the owner of agents that are not dedicated to a role.
_SHARED: Final = ""
# With more agents, the index may lag by _LAG_S for each, which bounds the time spent rebuilding it.
_MAX_EXACT_AGENTS: Final = 500
_LAG_S: Final = 0.0002


class Reach:
    """A snapshot of the active agents. Each distinct question visits them once."""

    def __init__(self, agents: Iterable[AgentRow], reservations: Reservations) -> None:
        self.reservations = reservations
        self._agents = [agent for agent in agents if agent.active]
        self.everywhere: Mask = (1 << len(self._agents)) - 1
        self._masks: dict[Hashable, Mask] = {}
        self._capacities: dict[Mask, Quantities] = {}
        self._dedicated: dict[str, dict[str, int]] | None = None
        self._by_owner: dict[str, Mask] | None = None
        totals = {id(agent.total): agent.total for agent in self._agents}.values()
        self._has_reserved = any(total.has_reserved for total in totals)
        self._smallest = {
            name: min(total.scalars.get(name, 0) for total in totals)
            for name in next((total.scalars for total in totals), ())
        }

    def of_contender(self, contender: Contender) -> Mask:
        """Return the agents that the framework may use in its role."""
        key = "framework", contender.gpu_capable, contender.constraint
        mask = self._mask(key, lambda agent: not exclusion(contender, agent, _NO_RESERVATIONS))
        return mask & self._of_role(contender.role) if self.reservations else mask

    def of_bundle(self, contender: Contender, bundle: Bundle) -> Mask:
        """Return the agents that pass `placement.can_host`."""
        mask, size = self.of_contender(contender), bundle.resources
        if bundle.agent_id or bundle.where:
            mask &= self._mask((bundle.agent_id, bundle.where), bundle.allows)
        if size.ranges or size.sets or not covers(self._smallest, size.scalars):
            owner = (contender.role, contender.refines) if self._has_reserved else None
            mask &= self._mask(
                (size, owner), lambda a: usable_by(contender, a.total).contains(size)
            )
        return mask

    def of_needs(self, contender: Contender, bundles: Collection[Bundle]) -> Mask:
        """Return the agents on which at least one of the bundles can run."""
        allowed, mask = self.of_contender(contender), 0
        for number, bundle in enumerate(bundles):
            if mask == allowed or number == MAX_KINDS:
                return allowed
            mask |= self.of_bundle(contender, bundle)
        return mask

    def can_fit(self, contender: Contender, bundle: Bundle, count: int) -> bool:
        """Return whether `count` units would fit at once if the agents were empty."""
        mask = self.of_bundle(contender, bundle)
        if mask.bit_count() >= count:
            return True
        for agent in self.agents(mask):
            fitting = count_fitting(usable_by(contender, agent.total), bundle.resources)
            count -= min(fitting, bundle.per_agent or fitting)
            if count <= 0:
                return True
        return False

    def agents(self, mask: Mask) -> Iterator[AgentRow]:
        """Iterate over a set of agents."""
        return compress(self._agents, map("1".__eq__, reversed(f"{mask:b}")))

    def capacity(self, mask: Mask) -> Quantities:
        """Return the unreserved scalars of a set of agents."""
        if mask not in self._capacities:
            if len(self._capacities) >= _MAX_CACHED:
                self._capacities.clear()
            found: dict[str, int] = {}
            for agent in self.agents(mask):
                add(found, agent.total.unreserved.scalars)
            self._capacities[mask] = found
        return self._capacities[mask]

    def dedicated(self) -> Mapping[str, Quantities]:
        """Return the unreserved scalars of the dedicated agents, by owning role."""
        if self._dedicated is None:
            self._dedicated = {}
            for agent in self._agents if self.reservations else ():
                if len(owners := self.reservations.owners(agent)) == 1:
                    add(self._dedicated.setdefault(min(owners), {}), agent.total.unreserved.scalars)
        return self._dedicated

    def _of_role(self, role: str) -> Mask:
        """Return the shared agents and those dedicated to the role or to an ancestor."""
        if self._by_owner is None:
            # One pass for all roles: a pass for each would be quadratic.
            self._by_owner = {}
            for position, agent in enumerate(self._agents):
                for owner in self.reservations.owners(agent) or (_SHARED,):
                    self._by_owner[owner] = self._by_owner.get(owner, 0) | 1 << position
        mask = 0
        for owner in (_SHARED, *ancestors(role)):
            mask |= self._by_owner.get(owner, 0)
        return mask

    def _mask(self, key: Hashable, test: Callable[[AgentRow], bool]) -> Mask:
        mask = self._masks.get(key)
        if mask is None:
            if len(self._masks) >= _MAX_CACHED:
                self._masks.clear()
            bits = "".join("1" if test(agent) else "0" for agent in reversed(self._agents))
            mask = self._masks[key] = int(bits or "0", 2)
        return mask


class ReachIndex:
    """The current `Reach`. Set `stale` when agents or the roles that own them change."""

    def __init__(self, agents: Mapping[str, AgentRow], roster: Roster) -> None:
        self._agents = agents
        self._roster = roster
        self._reach: Reach | None = None
        self._built_s = -math.inf
        self.stale = False

    def at(self, now_s: float) -> Reach:
        """Return the snapshot, after rebuilding it if that is due."""
        size = len(self._agents)
        is_due = size <= _MAX_EXACT_AGENTS or now_s >= self._built_s + size * _LAG_S
        if self._reach is None or (self.stale and is_due):
            roles = self._roster.roles.values()
            dedicated = Reservations({one.name: one.policy for one in roles if one.policy.agents})
            self._reach = Reach(self._agents.values(), dedicated)
            self._built_s, self.stale = now_s, False
        return self._reach
