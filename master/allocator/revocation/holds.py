"""Holds, which set resources aside for one framework: revoked ones, or those for large work."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain

from master.allocator.placement import usable_by
from master.allocator.revocation.needs import Bundle
from master.allocator.revocation.quantities import Quantities, add, covers, subtract, withhold
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow, ClusterView, Revocation, Tenant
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
    # Whether a share justified all of its revocations.
    within_share: bool = False
    # Whether a grant has reduced it since its victims were last reviewed.
    has_shrunk: bool = False
    # Set if the hold is part of one for a gang or large task.
    unit: Unit | None = None
    # Whether it only keeps what the framework itself has freed. Leaving it unused has no cost.
    brief: bool = False
    # Whether the capacity or the rules have changed since, so that it may have become unusable.
    excused: bool = False
    # What the framework held when the hold began, plus what it has taken from it.
    baseline: dict[str, int] | None = None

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

    def victims(self, view: ClusterView) -> dict[Revocation, list[Tenant]]:
        """Return the tasks of each ongoing revocation that have yet to be killed."""
        tenants = view.tenants(self.agent_id) if self.in_progress else ()
        return {
            one: [
                each
                for each in tenants
                if each.framework_id == one.framework_id and each.task_id in one.task_ids
            ]
            for one in self.in_progress
        }

    def is_cancellable(self, view: ClusterView) -> bool:
        return any(self.victims(view).values())

    def uncovered(self, view: ClusterView) -> Quantities:
        """Return what must come from free resources, because no running victim supplies it."""
        found = self.left()
        for task in chain.from_iterable(self.victims(view).values()):
            found = subtract(found, task.reusable.scalars)
        return found

    def is_for(self, contender: Contender) -> bool:
        return self.framework_id == contender.framework_id and self.role == contender.role

    def is_ready(self, free: Resources) -> bool:
        if self.unit is not None:
            return self.unit.ready
        return bool(self.granted) or any(free.contains(one.resources) for one in self.bundles)

    def is_part(self, resources: Resources) -> bool:
        """Return whether a grant to its framework came from the hold.

        Until a bundle is free, a grant lacks a resource that the bundle is still waiting for.
        """
        names = resources.scalars.keys()
        is_begun = bool(self.granted) and self.unit is None
        return is_begun or any(names >= one.resources.scalars.keys() for one in self.bundles)

    def take(self, resources: Resources) -> None:
        """Deduct a grant from the hold, removing the bundles that it completes."""
        add(self.granted, resources.scalars)
        while self.bundles:
            scalars = self.bundles[0].resources.scalars
            if not covers(self.granted, scalars):
                return
            add(self.granted, scalars, -1)
            del self.bundles[0]
            self.has_shrunk = True
            if not all(self.granted[name] for name in scalars):
                # Spare memory beside this bundle is not a part of the next one.
                self.granted.clear()


@dataclass(slots=True, eq=False)
class Unit:
    """The holds for a gang or large task. They are offered together, and last until it starts.

    Attributes:
        start_s: The time by which time limits free all of it. Tasks that end earlier may backfill.
        until_s: When it expires.
        ready: Whether all of it is free.
        is_turn: Whether it also delays work that is entitled to the resources.
        is_entitled: Whether the work is within its share.
        passes: Who else may take the resources, and how much of them (None means all).
        wrong_since_s: When it stopped matching the gang.
    """

    holds: list[Hold]
    start_s: float = math.inf
    until_s: float = math.inf
    ready: bool = False
    is_turn: bool = False
    is_entitled: bool = False
    passes: Mapping[Contender, Quantities | None] = field(default_factory=dict)
    wrong_since_s: float = math.inf

    def __post_init__(self) -> None:
        for hold in self.holds:
            hold.unit = self

    @property
    def counts(self) -> dict[str, int]:
        """The number of bundles on each agent."""
        return {hold.agent_id: len(hold.bundles) for hold in self.holds}

    def update(self, owner: Contender, view: ClusterView, now_s: float, hold_s: float) -> None:
        """Check whether everything is free, and if so let it expire after `hold_s`."""
        self.ready = True
        for hold in self.holds:
            free = view.free(hold.agent_id)
            # The owner's offers and reservations need no hold.
            hold.granted = dict(usable_by(owner, free - free.unreserved).scalars)
            for offer in view.on_offer(hold.agent_id):
                add(hold.granted, usable_by(owner, offer.reserved).scalars)
                if (offer.framework_id, offer.role) == (hold.framework_id, hold.role):
                    add(hold.granted, offer.resources.scalars)
            self.ready = self.ready and covers(free.scalars, hold.left())
        if self.ready:
            self.until_s = min(self.until_s, now_s + max(1.0, hold_s))


class Holds:
    """All holds of revoked resources, indexed by agent.

    Attributes:
        waiting: By agent, the hold for large work. It comes after the others and is not among them.
    """

    def __init__(self) -> None:
        self._by_agent: dict[str, list[Hold]] = {}
        self.waiting: dict[str, Hold] = {}

    def all(self) -> list[Hold]:
        """Return the holds of both kinds."""
        return [*self, *self.waiting.values()]

    def all_on(self, agent_id: str) -> Sequence[Hold]:
        """Return an agent's holds of both kinds, in order of precedence."""
        waiting = self.waiting.get(agent_id)
        return self.on(agent_id) if waiting is None else [*self.on(agent_id), waiting]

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
            same = (known.framework_id, known.role) == (hold.framework_id, hold.role)
            if same and known.unit is None and hold.unit is None:
                known.bundles += hold.bundles
                known.in_progress |= hold.in_progress
                known.withheld = hold.withheld
                known.in_deficit |= hold.in_deficit
                known.within_share = hold.within_share and (known.within_share or known.brief)
                known.until_s, known.idle_since_s, known.brief = hold.until_s, None, hold.brief
                known.excused = known.excused and hold.brief
                return known
        self._by_agent[hold.agent_id].append(hold)
        return hold

    def drop(self, hold: Hold) -> None:
        holds = self._by_agent.get(hold.agent_id, [])
        if hold in holds:
            holds.remove(hold)
        if not holds:
            self._by_agent.pop(hold.agent_id, None)

    def is_turn(self, agent_id: str) -> bool:
        """Return whether large work has its turn on an agent, which no revocation may disturb."""
        hold = self.waiting.get(agent_id)
        return hold is not None and hold.unit is not None and hold.unit.is_turn

    def total_held(self, agent_id: str) -> Quantities:
        """Return the total scalars held on the agent."""
        kept: dict[str, int] = {}
        for hold in self.on(agent_id):
            add(kept, hold.left())
        return kept


class HoldsView:
    """A copy-on-write view of the holds for one allocation cycle, transaction or dry run.

    `charge` affects only this view. The real holds are updated after the cycle.

    Attributes:
        ends_s: When the tasks in question end at the latest.
    """

    def __init__(self, holds: Holds) -> None:
        self._holds = holds
        self._own: dict[str, list[Hold]] = {}
        # What each framework has taken in this view, which counts against its passes.
        self._taken: dict[Contender, dict[str, int]] = {}
        self.ends_s = math.inf

    def available_to(
        self, contender: Contender, agent: AgentRow, free: Resources, *, claim: bool = False
    ) -> Resources:
        """Return the part of `free` not held for others, or EMPTY if no scalar remains.

        Earlier holds take precedence and do not wait for later ones to fill. A framework's own
        gang holds keep only offers from it, because it decides itself what to `claim`.
        """
        holds: Sequence[Hold] | None = self._own.get(agent.agent_id)
        if holds is None:
            holds = self._holds.all_on(agent.agent_id)
        rest = free
        own: dict[str, int] = {}
        for hold in holds:
            if hold.is_for(contender) and ((claim and hold.unit) or hold.is_ready(rest)):
                add(own, hold.left())
                continue
            kept = _cap_hold(own, rest, hold.left())
            if hold.unit is not None and self.may_pass(contender, hold.unit):
                allowed = hold.unit.passes.get(contender)
                if allowed is None or self._may_backfill(hold.unit):
                    continue
                allowed = subtract(allowed, self._taken.get(contender, {}))
                unowed = subtract(rest.scalars, allowed)
                kept = {name: min(milli, unowed.get(name, 0)) for name, milli in kept.items()}
            rest = withhold(rest, kept)
        return rest if rest is free or rest.scalars else EMPTY

    def may_pass(self, contender: Contender, unit: Unit) -> bool:
        """Return whether a framework may take some of what is held for another's large work."""
        return contender in unit.passes or self._may_backfill(unit)

    def _may_backfill(self, unit: Unit) -> bool:
        return self.ends_s <= unit.start_s < math.inf

    def charge(self, contender: Contender, agent: AgentRow, resources: Resources) -> None:
        if self._holds.waiting:
            add(self._taken.setdefault(contender, {}), resources.scalars)
        if not (holds := self._holds.all_on(agent.agent_id)):
            return
        own = self._own.get(agent.agent_id)
        if own is None:
            own = self._own[agent.agent_id] = [
                replace(hold, bundles=list(hold.bundles), granted=dict(hold.granted))
                for hold in holds
            ]
        for hold in own:
            if hold.is_for(contender) and hold.is_part(resources):
                hold.take(resources)

    def names(self, agent: AgentRow, excluded: Contender, known: Mapping[str, str]) -> str:
        """Describe the frameworks for which the agent's resources are held."""
        others = [hold for hold in self._holds.all_on(agent.agent_id) if not hold.is_for(excluded)]
        if not others:
            return "the framework itself, until a whole bundle or gang is free"
        return describe_holders(others, known)


def describe_holders(holds: Iterable[Hold], names: Mapping[str, str]) -> str:
    """Name the frameworks of some holds, given their names by ID."""
    found = dict.fromkeys(hold.framework_id for hold in holds)
    return ", ".join(f"framework {names.get(one, one)!r} ({one})" for one in found)


def _cap_hold(own: Quantities, free: Resources, kept: Quantities) -> Quantities:
    """Cap the held scalars at what remains free after deducting `own`."""
    if not own:
        return kept
    left = subtract(free.scalars, own)
    return {name: min(milli, left[name]) for name, milli in kept.items() if name in left}
