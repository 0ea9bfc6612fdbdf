"""Gang scheduling: hold offers until all slots of a job fit at once.

A gang is a number of equal slots. A partial set of offers is released after a timeout so that two
gangs cannot deadlock. The caller must randomize that timeout for each attempt.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum

from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.usable import usable
from mesos_py.resources.vector import EMPTY, milli_text, total
from mesos_py.resources.wording import in_words
from mesos_py.scheduler.needs import Need
from mesos_py.scheduler.placement import best_fit, divide_gang, gang_order, tightest_groups


class Placement(Enum):
    """The strategy for distributing slots over agents."""

    PACK = "pack"
    SPREAD = "spread"
    ONE_PER_AGENT = "one-per-agent"


@dataclass(frozen=True)
class GangRequest:
    """A request for a gang's resources. Invalid arguments raise InvalidValue.

    Attributes:
        slots: The number of slots. A slot cannot span agents.
        each: The resources of one slot.
        per_agent: The maximum number of slots on one agent, or None for no limit.
        same: An attribute, such as "rack", whose value must be equal on all of the gang's agents.
        same_is_preferred: Whether `same` is a preference rather than a requirement.
    """

    slots: int
    each: Resources
    per_agent: int | None = None
    placement: Placement = Placement.PACK
    same: str = ""
    same_is_preferred: bool = False

    def __post_init__(self) -> None:
        for name in ("slots", "per_agent"):
            value = getattr(self, name)
            if value is not None and value < 1:
                raise InvalidValue(name, value, "must be at least 1")
        if not self.each.scalars or self.each.ranges or self.each.sets:
            raise InvalidValue(
                "each", str(self.each), "must be scalar resources, such as cpus and mem"
            )

    @property
    def max_per_agent(self) -> int:
        """The maximum number of slots to place on one agent."""
        if self.placement is Placement.ONE_PER_AGENT:
            return 1
        return self.slots if self.per_agent is None else min(self.per_agent, self.slots)

    @property
    def total(self) -> Resources:
        """The combined resources of all slots."""
        return scale_resources(self.each, self.slots)

    def need(self, name: str) -> Need:
        """Return the `Need` that declares this gang's demand to the master."""
        limit = self.max_per_agent if self.max_per_agent < self.slots else 0
        need = Need(name, self.each, self.slots, gang=True, per_agent=limit)
        return replace(need, same=self.same, same_is_preferred=self.same_is_preferred)

    def slots_in(self, resources: Resources) -> int:
        """Return the number of slots to place at most on an agent with these resources."""
        return min(self._room_in(resources), self.max_per_agent)

    def _room_in(self, resources: Resources) -> int:
        """Return how many slots fit in an agent's `resources`. This may exceed the gang's size."""
        amounts = usable(resources).scalars
        fit = min(amounts.get(name, 0) // milli for name, milli in self.each.scalars.items())
        return min(fit, self.max_per_agent) if self.max_per_agent < self.slots else fit

    def place(
        self,
        free: Mapping[str, Resources],
        last_resort: Collection[str] = (),
        values: Mapping[str, str | None] | None = None,
    ) -> dict[str, int] | None:
        """Return the slots to place on each agent, or None if the gang does not fit.

        The agents in `last_resort` get only the slots that fit nowhere else. `values` maps each
        agent to its value of the attribute that `self.same` names, such as its rack. Agents are
        grouped by that value, and the gang goes to the group that it fits most tightly.
        """
        fits = {agent: count for agent, each in free.items() if (count := self.slots_in(each))}
        if self.same:
            rows = [
                (agent, (values or {}).get(agent), self._room_in(free[agent])) for agent in fits
            ]
            safe = (row for row in rows if row[0] not in last_resort)
            if groups := tightest_groups(safe, self.slots) or tightest_groups(rows, self.slots):
                fits = {agent: fits[agent] for agent in groups[0]}
            elif not self.same_is_preferred:
                return None
        if sum(fits.values()) < self.slots:
            return None
        tier = {agent: (agent in last_resort,) for agent in fits}.__getitem__
        order = gang_order(
            fits, self.slots, tier=tier, slots=fits.__getitem__, fit=lambda a: best_fit(free[a])
        )
        spread_by = None if self.placement is Placement.PACK else tier
        return dict(divide_gang({a: fits[a] for a in order}, self.slots, spread_by=spread_by))


@dataclass(frozen=True)
class GangOffer:
    """The fields of an offer that gang scheduling needs."""

    offer_id: str
    agent_id: str
    resources: Resources
    # Whether the machine is due for maintenance.
    last_resort: bool = False
    # Whether the offer has a `max_task_duration`.
    short: bool = False
    # The agent's value of the attribute `GangRequest.same`.
    value: str | None = None


@dataclass(frozen=True)
class AgentSlots:
    """The number of slots placed on one agent, and the offers that provide them."""

    agent_id: str
    offer_ids: tuple[str, ...]
    slots: int


@dataclass
class Gang:
    """The offers held for a gang request.

    The first offer starts the hold timeout. Once `due` returns true, the caller calls `release`,
    declines the offers and backs off for a random time. Offers are therefore either used as soon as
    the gang fits or returned within the timeout.
    """

    ask: GangRequest
    _held: dict[str, GangOffer] = field(default_factory=dict)
    _until_s: float | None = None

    @property
    def held(self) -> int:
        """The number of slots that fit in the held offers, possibly more than requested."""
        return sum(self.ask.slots_in(resources) for resources in self._held_by_agent().values())

    def conflicts(self, offer: GangOffer) -> bool:
        """Return whether the offer cannot be combined with the held offers of the same agent."""
        held = self._held.values()
        return any(each.agent_id == offer.agent_id and each.short != offer.short for each in held)

    def offered(self, offer: GangOffer, now_s: float, hold_s: float) -> bool:
        """Hold the offer if it adds a slot; return False if the caller should decline it.

        The first held offer starts a timeout of `hold_s` seconds for the whole set.
        """
        if self.ask.same and not self.ask.same_is_preferred and offer.value is None:
            return False
        by_agent = self._held_by_agent()
        before = by_agent.get(offer.agent_id, EMPTY)
        gain = self.ask.slots_in(before + Resources(offer.resources.scalars)) - self.ask.slots_in(
            before
        )
        if gain < 1:
            return False
        if self._until_s is None:
            self._until_s = now_s + hold_s
        self._held[offer.offer_id] = offer
        return True

    def gone(self, offer_id: str) -> bool:
        """Drop an offer that is no longer valid and return whether it was held."""
        held = self._held.pop(offer_id, None) is not None
        if not self._held:
            self._until_s = None
        return held

    def due(self, now_s: float) -> bool:
        """Return whether the hold timeout has expired."""
        return self._until_s is not None and now_s >= self._until_s

    @property
    def due_s(self) -> float | None:
        """The time at which the hold timeout expires, or None if no offer is held."""
        return self._until_s

    def release(self) -> list[str]:
        """Drop all held offers and return their IDs."""
        held, self._held, self._until_s = list(self._held), {}, None
        return held

    def resources_of(self, offer_ids: Iterable[str]) -> Resources:
        """Return the total resources of the given offers, skipping any that are no longer held."""
        return total(self._held[each].resources for each in offer_ids if each in self._held)

    def complete(self, *, last_resort: bool = True) -> tuple[AgentSlots, ...] | None:
        """Return the slots to place on each agent, or None if the gang does not fit yet.

        `pack` placement uses as few of the offered agents as possible, and `spread` placement uses
        as many as possible. The caller declines held offers that the result does not use. If
        `last_resort` is false, placements on machines that are due for maintenance are rejected.
        """
        due = {offer.agent_id for offer in self._held.values() if offer.last_resort}
        values = {offer.agent_id: offer.value for offer in self._held.values()}
        placed = self.ask.place(self._held_by_agent(), due, values)
        if placed is None or not (last_resort or due.isdisjoint(placed)):
            return None
        return tuple(
            AgentSlots(
                agent, tuple(p.offer_id for p in self._held.values() if p.agent_id == agent), n
            )
            for agent, n in placed.items()
        )

    def _held_by_agent(self) -> dict[str, Resources]:
        by_agent: dict[str, Resources] = {}
        for offer in self._held.values():
            before = by_agent.get(offer.agent_id, EMPTY)
            by_agent[offer.agent_id] = before + Resources(offer.resources.scalars)
        return by_agent


def never_fits(ask: GangRequest, agents: Iterable[Resources]) -> str:
    """Explain why the request cannot fit even on idle agents; return "" if it can."""
    sizes = list(agents)
    fits = sum(ask.slots_in(size) for size in sizes)
    if fits >= ask.slots:
        return ""
    per_agent = (
        "" if ask.max_per_agent >= ask.slots else f", at most {ask.max_per_agent} on an agent"
    )
    has = "1 agent has" if len(sizes) == 1 else f"{len(sizes)} agents have"
    size = in_words(ask.each)
    return f"needs {ask.slots} x ({size}){per_agent}; {has} room for {fits} when empty"


def exceeds_limit(ask: GangRequest, limit: Resources, limit_label: str) -> str:
    """Explain how the request exceeds `limit`; return "" if it does not.

    Resources that are absent from `limit` are unlimited.
    """
    needed = ask.total.scalars
    for name, milli in limit.scalars.items():
        if needed.get(name, 0) > milli:
            return (
                f"needs {milli_text(needed[name])} {name} in all; {limit_label} {milli_text(milli)}"
            )
    return ""


def scale_resources(each: Resources, count: int) -> Resources:
    """Multiply the scalar resources in `each` by `count`."""
    return Resources({name: milli * count for name, milli in each.scalars.items()})
