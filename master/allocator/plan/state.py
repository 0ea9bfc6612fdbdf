"""The books of all groups under one plan, kept in step with the cluster."""

from __future__ import annotations

import copy
import math
from collections.abc import Iterable, Mapping
from typing import Final

from master.allocator.free_totals import reserved_scalars
from master.allocator.plan.book import Book, Pair
from master.allocator.plan.demand import Demand
from master.allocator.plan.groups import DEFAULT_SLOT, NO_SIZE, matching_groups, measure
from master.allocator.plan.model import DEFAULT_PREFERENCE, Plan
from master.allocator.plan.tree import UNLIMITED, Node
from master.allocator.quantities import Quantities, add, whole
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow, ClusterView

# Outside of passes, plans with more nodes recompute their targets at most once per
# REFRESH_S_PER_NODE times their size. Hard rules are always enforced exactly.
SMALL_PLAN_NODES: Final = 100
REFRESH_S_PER_NODE: Final = 0.001
# If only holdings have changed, they wait this many times longer. Stale targets then only affect
# the order in which free resources are offered.
DRIFT_FACTOR: Final = 30


class PlanState:
    """A plan, its current interval, and the accounts of the cluster under it.

    Attributes:
        members: By leaf index, the frameworks that accept offers or watch the cell state.
        touched: The agents whose accounts must be read again.
        confined: By group and leaf index, the number of agents that some of its work is tied to.
        quiet_until_s: The end of the `switch_delay` after the last interval switch.
        is_rebalancing: Whether leaves with `rebalance` lose their surplus without delay.
        paused: Why nothing may be reclaimed at present, or "".
    """

    def __init__(
        self, plan: Plan, interval: str, agents: Mapping[str, AgentRow], demand: Demand
    ) -> None:
        self.plan = plan
        self.interval = interval
        self.demand = demand
        self.books = {group.name: Book(plan, group, interval) for group in plan.groups}
        self.members: dict[int, dict[Contender, None]] = {}
        self.touched = dict.fromkeys(agents)
        self.confined: dict[tuple[str, int], int] = {}
        self.quiet_until_s = -math.inf
        self.is_rebalancing = False
        self.paused = ""
        self._agents = agents
        self._placed: dict[str, tuple[AgentRow, str]] = {}
        size = len(self.books[plan.default_group].tree.nodes)
        self.refresh_s = 0.0
        if size > SMALL_PLAN_NODES:
            self.refresh_s = REFRESH_S_PER_NODE * size * len(plan.dimensions) ** 2
        self.refreshed_s = -math.inf
        # When the demand of a framework next expires.
        self.expiry_s = math.inf
        self.has_preferences = self._find_preferences()

    def copy(self) -> PlanState:
        """Return a copy with independent accounts, for a dry run."""
        made = copy.copy(self)
        made.books = {name: book.copy() for name, book in self.books.items()}
        made.touched, made._placed = dict(self.touched), dict(self._placed)
        return made

    def switch(self, interval: str) -> None:
        """Take the settings of another interval."""
        self.interval, self.refreshed_s = interval, -math.inf
        for book in self.books.values():
            book.switch(interval)
        self.has_preferences = self._find_preferences()

    def leaves(self) -> Iterable[Node]:
        """Iterate over the leaves of all groups."""
        return (leaf for book in self.books.values() for leaf in book.tree.leaves)

    def _find_preferences(self) -> bool:
        return any(leaf.settings.prefer != DEFAULT_PREFERENCE for leaf in self.leaves())

    def book_of(self, agent_id: str) -> Book | None:
        """Return the book of an agent's group, or None if the agent has not been read yet."""
        placed = self._placed.get(agent_id)
        return None if placed is None else self.books[placed[1]]

    def members_of(self, leaf: Node) -> Iterable[Contender]:
        return self.members.get(leaf.index, ())

    def entitlement(self, path: str) -> tuple[dict[str, int], dict[str, int]]:
        """Return a consumer's ownership and limit as the guarantee and limit of a role."""
        owned: dict[str, int] = {}
        limits = []
        for book in self.books.values():
            index, group = book.tree.by_path[path].index, book.group
            # Of a slot, only the resources that define it are shown.
            names = (
                (group.slot or DEFAULT_SLOT) if book.in_slots and not group.slots else book.names
            )
            columns = [room.column for room in book.rooms if room.column.name in names]
            add(owned, {each.name: each.owned[index] for each in columns})
            if book.sizes or group.name == self.plan.default_group:
                limits.append(
                    {c.name: c.limit[index] for c in columns if c.limit[index] < UNLIMITED}
                )
        limited = [name for name in limits[0] if all(name in each for each in limits)]
        limit = whole({name: sum(each[name] for each in limits) for name in limited})
        return whole(owned), dict.fromkeys(limited, 0) | limit

    # --- Changes ---------------------------------------------------------------------------------

    def enlist(self, contender: Contender, listed: bool) -> None:
        """Add a framework to the members of its leaf, or remove it."""
        index = self.books[self.plan.default_group].leaf(contender.role).index
        members = self.members.setdefault(index, {})
        if listed:
            members[contender] = None
        else:
            members.pop(contender, None)
        for book in self.books.values():
            book.enlist(index, bool(members))
        if not members:
            del self.members[index]
        self.invalidate()

    def invalidate(self) -> None:
        """Mark the targets of all groups as out of date."""
        for book in self.books.values():
            book.stale = True

    def sync(self, view: ClusterView) -> None:
        """Read the touched agents again, which also discards tentative charges on them."""
        touched, self.touched = self.touched, {}
        is_resized = False
        for agent_id in touched:
            agent, placed = self._agents.get(agent_id), self._placed.get(agent_id)
            if placed is None or placed[0] is not agent:
                placed, is_resized = self._place(agent_id, agent), True
            if placed is not None:
                held = view.holdings(agent_id)
                if placed[0].total.has_reserved:
                    held = {**held, **_unused_reservations(agent_id, view)}
                self.books[placed[1]].put(agent_id, held)
        for book in self.books.values() if is_resized else ():
            if book.is_resized:
                # Without capacity there were no targets, so the first ones are never delayed.
                self.refreshed_s = self.refreshed_s if book.rooms[0].column.capacity else -math.inf
                book.rebuild()

    def _place(self, agent_id: str, agent: AgentRow | None) -> tuple[AgentRow, str] | None:
        if (old := self.book_of(agent_id)) is not None:
            old.put(agent_id, {})
            old.resize(agent_id, None)
            del self._placed[agent_id]
        if agent is None:
            return None
        group = next(matching_groups(self.plan, agent))
        size = measure(self.plan, group, agent)
        self.books[group.name].resize(agent_id, size if agent.active else NO_SIZE, size.scalars)
        placed = self._placed[agent_id] = agent, group.name
        return placed

    def next_refresh_s(self) -> float:
        """Return when the targets are due to be recomputed, or infinity if they are up to date."""
        due_s = self.expiry_s
        for book in self.books.values():
            if book.sizes and (book.stale or book.drifted):
                wait_s = self.refresh_s * (1 if book.stale else DRIFT_FACTOR)
                due_s = min(due_s, self.refreshed_s + wait_s)
        return due_s


def _unused_reservations(agent_id: str, view: ClusterView) -> dict[Pair, Quantities]:
    """Return the free reserved resources, which count as held so that they are never lent."""
    return {("", role): each for role, each in reserved_scalars(view.free(agent_id)).items()}
