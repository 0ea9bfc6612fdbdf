"""Holds, which set revoked resources aside for the framework that they were revoked for."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from master.allocator.revocation.needs import Bundle
from master.allocator.revocation.quantities import Quantities, add, covers, subtract, withhold
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow, Revocation
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY


@dataclass(slots=True, eq=False)
class Hold:
    """One framework's claim on the resources that revocations free on an agent.

    Held resources are not offered until a whole bundle is free. After the last revocation ends, the
    hold lasts until `until_s`.
    """

    framework_id: str
    role: str
    agent_id: str
    bundles: list[Bundle]
    # Unfinished revocations, in planning order.
    in_progress: dict[Revocation, None] = field(default_factory=dict)
    until_s: float | None = None
    # Whether any revocation has freed resources.
    freed: bool = False
    # When the hold began to exceed the framework's unmet needs.
    idle_since_s: float | None = None
    # The part of the first bundle already granted through partial offers.
    granted: dict[str, int] = field(default_factory=dict)
    # Free on the agent at planning time, but not available to this framework.
    withheld: Quantities = field(default_factory=dict)
    # Planned while too little was free to cover the unmet guarantees.
    in_deficit: bool = False

    @property
    def bypasses_deficit(self) -> bool:
        """Whether the revoked resources are back, and go to the framework despite a deficit."""
        return self.in_deficit and self.freed and not self.in_progress

    def left(self) -> Quantities:
        """Return the scalars still to be granted."""
        wanted: dict[str, int] = {}
        for bundle in self.bundles:
            add(wanted, bundle.resources.scalars)
        return subtract(wanted, self.granted)

    def is_for(self, contender: Contender) -> bool:
        return self.framework_id == contender.framework_id and self.role == contender.role

    def is_ready(self, free: Resources) -> bool:
        return bool(self.granted) or any(free.contains(one.resources) for one in self.bundles)

    def take(self, resources: Resources) -> None:
        """Deduct a grant from the hold, removing the bundles that it completes."""
        add(self.granted, resources.scalars)
        while self.bundles:
            scalars = self.bundles[0].resources.scalars
            if not covers(self.granted, scalars):
                return
            add(self.granted, scalars, -1)
            del self.bundles[0]


class Holds:
    """All active holds, indexed by agent."""

    def __init__(self) -> None:
        self._by_agent: dict[str, list[Hold]] = {}

    def __iter__(self) -> Iterator[Hold]:
        for holds in list(self._by_agent.values()):
            yield from list(holds)

    def __bool__(self) -> bool:
        return bool(self._by_agent)

    def on(self, agent_id: str) -> Sequence[Hold]:
        return self._by_agent.get(agent_id, ())

    def add(self, hold: Hold) -> Hold:
        """Add a hold, or merge it into the contender's existing one; return the stored hold."""
        for known in self._by_agent.setdefault(hold.agent_id, []):
            if (known.framework_id, known.role) == (hold.framework_id, hold.role):
                known.bundles += hold.bundles
                known.in_progress |= hold.in_progress
                known.withheld = hold.withheld
                known.in_deficit |= hold.in_deficit
                known.until_s = known.idle_since_s = None
                return known
        self._by_agent[hold.agent_id].append(hold)
        return hold

    def drop(self, hold: Hold) -> None:
        holds = self._by_agent.get(hold.agent_id, [])
        if hold in holds:
            holds.remove(hold)
        if not holds:
            self._by_agent.pop(hold.agent_id, None)

    def total_held(self, agent_id: str) -> Quantities:
        """Return the total scalars held on the agent."""
        kept: dict[str, int] = {}
        for hold in self.on(agent_id):
            add(kept, hold.left())
        return kept


class HoldsView:
    """A copy-on-write view of the holds for one allocation cycle or dry run.

    `charge` affects only this view. The real holds are updated after the cycle.
    """

    def __init__(self, holds: Holds) -> None:
        self._holds = holds
        self._own: dict[str, list[Hold]] = {}

    def available_to(self, contender: Contender, agent: AgentRow, free: Resources) -> Resources:
        """Return the part of `free` not held for others, or EMPTY if no scalar remains.

        Earlier holds take precedence and do not wait for later ones to fill.
        """
        holds: Sequence[Hold] | None = self._own.get(agent.agent_id)
        if holds is None:
            holds = self._holds.on(agent.agent_id)
        rest = free
        own: dict[str, int] = {}
        for hold in holds:
            if hold.is_for(contender) and hold.is_ready(rest):
                add(own, hold.left())
            else:
                rest = withhold(rest, _cap_hold(own, rest, hold.left()))
        return rest if rest is free or rest.scalars else EMPTY

    def charge(self, contender: Contender, agent: AgentRow, resources: Resources) -> None:
        if not self._holds.on(agent.agent_id):
            return
        own = self._own.get(agent.agent_id)
        if own is None:
            own = self._own[agent.agent_id] = [
                replace(hold, bundles=list(hold.bundles), granted=dict(hold.granted))
                for hold in self._holds.on(agent.agent_id)
            ]
        for hold in own:
            if hold.is_for(contender):
                hold.take(resources)

    def names(self, agent: AgentRow, excluded: Contender, known: Mapping[str, str]) -> str:
        """Describe the frameworks for which the agent's resources are held."""
        found = dict.fromkeys(
            hold.framework_id
            for hold in self._holds.on(agent.agent_id)
            if not hold.is_for(excluded)
        )
        if not found:
            return "the framework itself, until a whole bundle is free"
        return ", ".join(f"framework {known.get(one, one)!r} ({one})" for one in found)


def _cap_hold(own: Quantities, free: Resources, kept: Quantities) -> Quantities:
    """Cap the held scalars at what remains free after deducting `own`."""
    if not own:
        return kept
    left = subtract(free.scalars, own)
    return {name: min(milli, left[name]) for name, milli in kept.items() if name in left}
