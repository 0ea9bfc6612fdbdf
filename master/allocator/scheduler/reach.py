"""Index the agents on which each framework's tasks can run, and the capacity of those agents."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping
from itertools import compress
from typing import Final

from master.allocator.placement import capacity_for, exclusion
from master.allocator.quantities import Quantities, add, count_fitting, covers
from master.allocator.reservations import Reservations
from master.allocator.roles import Contender, Roster
from master.allocator.sorter import OnFailure
from mesos_py.allocation import AgentRow, Need
from mesos_py.policy import ancestors

# A set of agents as a bitmask. Bit N stands for the agent at position N in `Reach`.
type Mask = int

# `of_needs` examines at most this many `Need` declarations. A framework with more is assumed to be
# able to use every agent that it may be offered.
_MAX_NEEDS: Final = 16
_MAX_CACHED: Final = 1000
_NO_RESERVATIONS: Final = Reservations({})
# The placeholder role name for agents that are not dedicated to any role.
_SHARED: Final = ""
# Rebuilding the index is slow in a large cluster. Above _MAX_EXACT_AGENTS agents, the minimum
# interval between rebuilds is _LAG_S per agent, for example 2 s for 10,000 agents.
_MAX_EXACT_AGENTS: Final = 500
_LAG_S: Final = 0.0002


class Reach:
    """A snapshot of the active agents that caches the result of each query."""

    def __init__(
        self, agents: Collection[AgentRow], reservations: Reservations, on_failure: OnFailure
    ) -> None:
        self._on_failure = on_failure
        self.reservations = reservations
        self._agents = [agent for agent in agents if agent.active]
        self.draining = [agent for agent in agents if agent.evacuate_s < math.inf]
        self.everywhere: Mask = (1 << len(self._agents)) - 1
        self._masks: dict[Hashable, Mask] = {}
        self._capacities: dict[Mask, Quantities] = {}
        self._positions = {agent.agent_id: number for number, agent in enumerate(self._agents)}
        self._bits: dict[Mask, str] = {}
        self._rooms: dict[Hashable, Counter[str | None]] = {}
        self._areas: dict[str, dict[str, Mask]] = {}
        self.with_windows = [agent for agent in self._agents if agent.windows]
        self._by_owner: dict[str, Mask] | None = None
        totals = {id(agent.total): agent.total for agent in self._agents}.values()
        self.has_reserved = any(total.has_reserved for total in totals)
        self.with_gpus: Mask = 0
        if any("gpus" in total.plain.scalars for total in totals):
            self.with_gpus = self.select("gpus", lambda a: "gpus" in a.total.plain.scalars)
        self._smallest = {
            name: min(total.scalars.get(name, 0) for total in totals)
            for name in next((total.scalars for total in totals), ())
        }

    def of_contender(self, contender: Contender) -> Mask:
        """Return the agents that the framework may use in its role. See `exclusion`."""
        key = "framework", contender.gpu_capable or contender.uses_gpu_surplus, contender.constraint

        def may_use(agent: AgentRow) -> bool:
            is_allowed = contender.allows(agent.agent_id, agent.host)
            code = exclusion(contender, agent, _NO_RESERVATIONS)
            return is_allowed and not code

        try:
            mask = self.select(key, may_use)
        except Exception as error:  # A broken constraint must not affect other frameworks.
            self._on_failure(contender.framework_id, error)
            return 0
        return mask & self._of_role(contender.role) if self.reservations else mask

    def of_need(self, contender: Contender, need: Need) -> Mask:
        """Return the agents that, if empty, could run a task of `need`. See `can_host`."""
        mask, size = self.of_contender(contender), need.resources
        if need.same and not need.same_is_preferred:
            mask &= self.select(
                ("has", need.same), lambda a: a.host.value_of(need.same) is not None
            )
        if need.agent_id:
            position = self._positions.get(need.agent_id)
            mask &= 0 if position is None else 1 << position
        if need.where:
            mask &= self.select(need.where, lambda a: need.where.allows(a.agent_id, a.host))
        on_surplus = bool(self.with_gpus) and not contender.gpu_capable
        if on_surplus or size.ranges or size.sets or not covers(self._smallest, size.scalars):
            owner = (contender.role, contender.refines) if self.has_reserved else None
            key = size, owner, on_surplus
            mask &= self.select(key, lambda a: capacity_for(contender, a).contains(size))
        return mask

    def areas(self, attribute: str) -> Mapping[str, Mask]:
        """Group the agents by their value of an attribute, such as their rack."""
        found = self._areas.get(attribute)
        if found is None:
            found = _remember(self._areas, attribute, {})
            for position, agent in enumerate(self._agents):
                if (value := agent.host.value_of(attribute)) is not None:
                    found[value] = found.get(value, 0) | 1 << position
        return found

    def mask_of(self, agents: Iterable[AgentRow]) -> Mask:
        return sum(1 << self._positions[agent.agent_id] for agent in agents)

    def of_needs(self, contender: Contender) -> Mask:
        """Return the agents that could run at least one of the tasks that a framework declared."""
        allowed, mask = self.of_contender(contender), 0
        for number, need in enumerate(contender.needs):
            if mask == allowed or number == _MAX_NEEDS:
                return allowed
            mask |= self.of_need(contender, need)
        return mask

    def can_fit(self, contender: Contender, need: Need, count: int, within: Mask = -1) -> bool:
        """Return whether `count` tasks would fit at once if the agents were empty."""
        mask = self.of_need(contender, need) & within
        if not (need.same and not need.same_is_preferred) and mask.bit_count() >= count:
            return True
        return max(self.rooms(contender, need, mask).values(), default=0) >= count

    def rooms(self, contender: Contender, need: Need, mask: Mask) -> Mapping[str | None, int]:
        """Count the tasks that would fit on the agents in `mask` if the agents were empty.

        If the tasks must share a value of the attribute `need.same`, there is one count per value.
        Otherwise the only key is None.
        """
        same = "" if need.same_is_preferred else need.same
        owner = self.has_reserved and (contender.role, contender.refines)
        key = mask, need.resources, need.per_agent, same, owner, contender.gpu_capable
        if key not in self._rooms:
            found = _remember(self._rooms, key, Counter())
            for agent in self.agents(mask):
                count = count_fitting(capacity_for(contender, agent), need.resources)
                value = agent.host.value_of(same) if same else None
                found[value] += min(count, need.per_agent or count)
        return self._rooms[key]

    def has(self, mask: Mask, agent_id: str) -> bool:
        """Return whether an agent is in a set."""
        position = self._positions.get(agent_id)
        if position is None or mask is self.everywhere:
            return position is not None
        return self._bits_of(mask)[position : position + 1] == "1"

    def agents(self, mask: Mask) -> Iterator[AgentRow]:
        """Iterate over a set of agents."""
        return compress(self._agents, map("1".__eq__, self._bits_of(mask)))

    def _bits_of(self, mask: Mask) -> str:
        return self._bits.get(mask) or _remember(self._bits, mask, f"{mask:b}"[::-1])

    def capacity(self, mask: Mask) -> Quantities:
        """Return the total unreserved scalar resources of the agents in `mask`."""
        found = self._capacities.get(mask)
        if found is None:
            amounts: dict[str, int] = {}
            for agent in self.agents(mask):
                add(amounts, agent.total.unreserved.scalars)
            found = _remember(self._capacities, mask, amounts)
        return found

    def _of_role(self, role: str) -> Mask:
        """Return the shared agents and those dedicated to the role or to an ancestor."""
        if self._by_owner is None:
            # Index all roles in one loop over the agents. A loop per role would take quadratic
            # time.
            self._by_owner = {}
            for position, agent in enumerate(self._agents):
                for owner in self.reservations.owners(agent) or (_SHARED,):
                    self._by_owner[owner] = self._by_owner.get(owner, 0) | 1 << position
        mask = 0
        for owner in (_SHARED, *ancestors(role)):
            mask |= self._by_owner.get(owner, 0)
        return mask

    def select(self, key: Hashable, test: Callable[[AgentRow], bool]) -> Mask:
        """Return the agents that pass a test. The result is cached under `key`."""
        mask = self._masks.get(key)
        if mask is None:
            bits = "".join("1" if test(agent) else "0" for agent in reversed(self._agents))
            mask = _remember(self._masks, key, int(bits or "0", 2))
        return mask


def _remember[K, V](cache: dict[K, V], key: K, value: V) -> V:
    if len(cache) >= _MAX_CACHED:
        cache.clear()
    cache[key] = value
    return value


class ReachIndex:
    """A cache of the current `Reach`. Set `stale` when agents or their dedicated roles change."""

    def __init__(
        self, agents: Mapping[str, AgentRow], roster: Roster, on_failure: OnFailure
    ) -> None:
        self._on_failure = on_failure
        self._agents = agents
        self._roster = roster
        self._reach: Reach | None = None
        self._built_s = -math.inf
        self.stale = False

    def at(self, now_s: float) -> Reach:
        """Return the agent snapshot, first rebuilding a stale one if the rate limit allows."""
        size = len(self._agents)
        is_due = size <= _MAX_EXACT_AGENTS or now_s >= self._built_s + size * _LAG_S
        if self._reach is None or (self.stale and is_due):
            roles = self._roster.roles.values()
            dedicated = Reservations({one.name: one.policy for one in roles if one.policy.agents})
            self._reach = Reach(self._agents.values(), dedicated, self._on_failure)
            self._built_s, self.stale = now_s, False
        return self._reach
