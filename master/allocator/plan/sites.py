"""Index the agents on which each kind of work can run, by `placement.can_host`.

Sets of agents are bit masks. A set is computed once, from one agent of each kind unless the work
depends on host names or attributes, and then follows the agents that change.
"""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from operator import add
from typing import Final, NamedTuple

from master.allocator.headroom import Headroom
from master.allocator.placement import can_host, usable_by
from master.allocator.plan.groups import Meter, Vector
from master.allocator.revocation.needs import Bundle
from master.allocator.revocation.quantities import count_fitting
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow
from mesos_py.constraints import ANYWHERE
from mesos_py.resources import Resources

# The cached sets are dropped after this many kinds of work, or agent changes.
_MAX_KINDS_OF_WORK: Final = 10_000
_MAX_CHANGES: Final = 10_000


class Kind(NamedTuple):
    """What makes agents interchangeable for work that names no hosts or attributes."""

    group: str
    total: Resources
    meter: Meter
    size: Vector


class Site(NamedTuple):
    """Where one bundle can run in one group.

    Attributes:
        agents: The set of agents.
        price: The most that the bundle costs on any of them, and `least` the least.
        room: How many of the bundles the agents could hold if they were empty.
    """

    agents: int
    price: Vector
    least: Vector
    room: int


@dataclass(slots=True)
class _Entry:
    agents: int
    # The number of agent changes that it reflects.
    seen: int
    sites: Mapping[str, Site] = field(default_factory=dict)


class SiteIndex:
    """The index of the active agents with capacity.

    Attributes:
        groups: The set of agents of each group.
        reserved: The set of agents with reservations.
    """

    def __init__(self, rules: Headroom) -> None:
        self._rules = rules
        self._reservations = rules.reservations
        self.groups: dict[str, int] = {}
        self._bits: dict[str, int] = {}
        self._slots: list[tuple[AgentRow, Kind] | None] = []
        self._unused: list[int] = []
        self._kinds: dict[Kind, int] = {}
        self.reserved = 0
        self._changes: list[int] = []
        self._entries: dict[Hashable, _Entry] = {}

    def put(self, agent: AgentRow, kind: Kind) -> None:
        """Add or replace an agent."""
        bit = self._bits.get(agent.agent_id)
        if bit is not None and self._agent(bit) is agent:
            return
        self.remove(agent.agent_id)
        if any(kind.size):
            if not self._unused:
                self._unused.append(len(self._slots))
                self._slots.append(None)
            bit = self._bits[agent.agent_id] = self._unused.pop()
            self._slots[bit] = agent, kind
            self._toggle(bit, kind)

    def remove(self, agent_id: str) -> None:
        bit = self._bits.pop(agent_id, None)
        if bit is not None and (slot := self._slots[bit]) is not None:
            self._toggle(bit, slot[1])
            self._slots[bit] = None
            self._unused.append(bit)

    def _toggle(self, bit: int, kind: Kind) -> None:
        self.groups[kind.group] = self.groups.get(kind.group, 0) ^ 1 << bit
        if agents := self._kinds.pop(kind, 0) ^ 1 << bit:
            self._kinds[kind] = agents
        self.reserved ^= kind.total.has_reserved << bit
        self._changes.append(bit)
        if len(self._changes) > _MAX_CHANGES:
            self._changes, self._entries = [], {}

    # --- Sets of agents --------------------------------------------------------------------------

    def contains(self, agents: int, agent_id: str) -> bool:
        bit = self._bits.get(agent_id)
        return bit is not None and bool(agents >> bit & 1)

    def members(self, agents: int) -> Iterator[AgentRow]:
        """Yield the agents of a set."""
        for match in re.finditer("1", f"{agents:b}"[::-1]):
            if (agent := self._agent(match.start())) is not None:
                yield agent

    def size(self, agents: int, zero: Vector) -> Vector:
        """Return the capacity of a set of agents."""
        found = zero
        for kind, count in self._counts(agents):
            found = tuple(map(add, found, (count * each for each in kind.size)))
        return found

    def _counts(self, agents: int) -> Iterator[tuple[Kind, int]]:
        for kind, members in self._kinds.items():
            if count := (agents & members).bit_count():
                yield kind, count

    def _agent(self, bit: int) -> AgentRow | None:
        slot = self._slots[bit]
        return None if slot is None else slot[0]

    # --- Work ------------------------------------------------------------------------------------

    def sites(self, contender: Contender, bundle: Bundle) -> Mapping[str, Site]:
        """Return where a bundle can run, by group name."""
        if self._reservations is not self._rules.reservations:
            self._reservations, self._entries = self._rules.reservations, {}
        role = (contender.role, contender.refines) if self.reserved or self._reservations else None
        key = bundle, role, contender.gpu_capable, contender.constraint
        entry, seen = self._entries.get(key), len(self._changes)
        if entry is None:
            if len(self._entries) >= _MAX_KINDS_OF_WORK:
                self._entries.clear()
            entry = self._entries[key] = _Entry(self._search(contender, bundle), seen)
        elif entry.seen < seen:
            changed = set(self._changes[entry.seen :])
            entry.agents &= ~self._mask(changed)
            entry.agents |= self._hosts(contender, bundle, changed)
            entry.seen = seen
        else:
            return entry.sites
        entry.sites = self._sites(contender, bundle, entry.agents)
        return entry.sites

    def _search(self, contender: Contender, bundle: Bundle) -> int:
        if bundle.agent_id:
            bit = self._bits.get(bundle.agent_id)
            return self._hosts(contender, bundle, () if bit is None else (bit,))
        if bundle.where != ANYWHERE or contender.constraint is not None or self._reservations:
            return self._hosts(contender, bundle, self._bits.values())
        found = 0
        for agents in self._kinds.values():
            if self._can_host(contender, bundle, agents.bit_length() - 1):
                found |= agents
        return found

    def _can_host(self, contender: Contender, bundle: Bundle, bit: int) -> bool:
        agent = self._agent(bit)
        return agent is not None and can_host(contender, bundle, agent, self._reservations)

    def _hosts(self, contender: Contender, bundle: Bundle, bits: Iterable[int]) -> int:
        return self._mask(bit for bit in bits if self._can_host(contender, bundle, bit))

    def _mask(self, bits: Iterable[int]) -> int:
        data = bytearray(len(self._slots) // 8 + 1)
        for bit in bits:
            data[bit >> 3] |= 1 << (bit & 7)
        return int.from_bytes(data, "little")

    def _sites(self, contender: Contender, bundle: Bundle, agents: int) -> dict[str, Site]:
        found: dict[str, Site] = {}
        for kind, count in self._counts(agents):
            price = kind.meter.cost(bundle.resources.scalars)
            # The part of an agent beyond its whole slots is never offered.
            fitting = min((s // p for s, p in zip(kind.size, price, strict=True) if p), default=1)
            if not fitting:
                continue
            if bundle.gang:
                fitting = count_fitting(usable_by(contender, kind.total), bundle.resources)
                fitting = min(fitting, bundle.per_agent or fitting)
            known = found.get(kind.group) or Site(0, price, price, 0)
            found[kind.group] = Site(
                known.agents | agents & self._kinds[kind],
                tuple(map(max, known.price, price)),
                tuple(map(min, known.least, price)),
                known.room + count * fitting,
            )
        return found
