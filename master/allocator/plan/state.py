"""The books of all groups under one plan, kept in step with the cluster."""

from __future__ import annotations

import copy
import math
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from master.allocator.free_totals import reserved_scalars
from master.allocator.plan.book import Book, Pair, book_name
from master.allocator.plan.demand import Demand
from master.allocator.plan.groups import HostOwners, matching_groups
from master.allocator.plan.model import DEFAULT_PREFERENCE, Plan
from master.allocator.plan.tree import Node
from master.allocator.quantities import Quantities
from master.allocator.roles import Contender
from master.allocator.scheduler.waits import Wait
from mesos_py.allocation import AgentRow, ClusterView

# Computing targets is slow for a plan with more than SMALL_PLAN_NODES nodes. Between scheduling
# passes, such a plan waits REFRESH_S_PER_NODE per node before recomputing them. Limits and
# ownership are always enforced exactly.
SMALL_PLAN_NODES: Final = 100
REFRESH_S_PER_NODE: Final = 0.001
# If usage has changed but demand and capacity have not, wait this many times longer to recompute
# the targets. Stale targets then affect only the order in which free resources are offered.
DRIFT_FACTOR: Final = 30


class PlanState:
    """A resource plan, its current time interval, and the cluster's usage under the plan.

    Attributes:
        books: By name, a `Book` for each group and for each consumer that may own hosts in a group.
        placed: The `Book` of each agent, by agent ID.
        members: By leaf index, the frameworks that accept offers or watch the cell state.
        touched: The agents to read again. The value is false if only tentative charges changed.
        confined: By book name and leaf index, the number of agents to which placement constraints
            restrict some of the consumer's tasks.
        quiet_until_s: The end of the `switch_delay` after the last interval switch.
        is_rebalancing: Whether consumers with `rebalance` lose their surplus without delay.
        rebalanced: Each `Wait` for which rebalancing has started preemptions that are unfinished.
        paused: The reason why reclaim is suspended, or "".
        expiry_s: When a framework's inferred demand next expires, or a reservation begins or ends.
    """

    def __init__(
        self, plan: Plan, interval: str, agents: Mapping[str, AgentRow], demand: Demand
    ) -> None:
        self.plan = plan
        self.demand = demand
        owners = "", *plan.host_owners
        books = (Book(plan, group, interval, owner) for group in plan.groups for owner in owners)
        self.books = {book.name: book for book in books}
        self._link_siblings()
        self.host_owners = HostOwners(plan, interval)
        self.placed: dict[str, Book] = {}
        self.members: dict[int, dict[Contender, None]] = {}
        self.touched = dict.fromkeys(agents, True)
        self.confined: dict[tuple[str, int], int] = {}
        self.quiet_until_s = self.refreshed_s = -math.inf
        self.is_rebalancing = False
        self.rebalanced: set[Wait] = set()
        self.paused = ""
        self.expiry_s = math.inf
        self._agents = agents
        # Each agent's `AgentRow` as of the time when the agent was assigned to a `Book`.
        self._rows: dict[str, AgentRow] = {}
        size = len(self.default_book.tree.nodes) * len(owners)
        self.refresh_s = 0.0
        if size > SMALL_PLAN_NODES:
            self.refresh_s = REFRESH_S_PER_NODE * size * len(plan.dimensions) ** 2
        self.has_preferences = self._find_preferences()

    def copy(self) -> PlanState:
        """Return a copy with independent accounts, for a dry run."""
        made = copy.copy(self)
        made.books = {name: book.copy() for name, book in self.books.items()}
        made._link_siblings()
        made.placed = {each: made.books[book.name] for each, book in self.placed.items()}
        made.touched, made._rows = dict(self.touched), dict(self._rows)
        return made

    def switch(self, interval: str) -> None:
        """Take the settings of another interval."""
        self.refreshed_s = -math.inf
        for book in self.books.values():
            book.switch(self.plan, interval)
        self.has_preferences = self._find_preferences()
        if self.plan.host_owners:
            self.host_owners = HostOwners(self.plan, interval)
            for agent_id, agent in list(self._rows.items()):
                if self.host_owners.of(agent) != self.placed[agent_id].owner:
                    self._place(agent_id, agent)
                    self.touched[agent_id] = True

    def _link_siblings(self) -> None:
        for book in self.books.values() if self.plan.host_owners else ():
            others = (each for each in self.books.values() if each is not book)
            book.siblings = [each for each in others if each.group is book.group]

    def _find_preferences(self) -> bool:
        if self.plan.host_owners:
            return True
        return any(leaf.settings.prefer != DEFAULT_PREFERENCE for leaf in self.leaves())

    @property
    def default_book(self) -> Book:
        return self.books[self.plan.default_group]

    def book_of(self, agent_id: str) -> Book | None:
        """Return the `Book` that tracks an agent, or None if `sync` has not seen the agent yet."""
        return self.placed.get(agent_id)

    def agents_in(self, book: Book) -> Iterator[AgentRow]:
        """Iterate over the agents that `book` tracks."""
        return (self._rows[agent_id] for agent_id in book.sizes)

    def leaves(self) -> Iterator[Node]:
        """Iterate over the leaf consumers of all resource groups."""
        return (leaf for book in self.books.values() for leaf in book.tree.leaves)

    def members_of(self, leaf: Node) -> Iterable[Contender]:
        return self.members.get(leaf.index, ())

    def all_members(self) -> Iterator[Contender]:
        return (contender for members in self.members.values() for contender in members)

    def guessed_size(self, book: Book, contender: Contender) -> dict[str, int]:
        """Guess a framework's next task size from its recent tasks, defaulting to one slot."""
        size = dict(self.demand.task_size(contender) or book.slot)
        if not contender.gpu_capable:
            size.pop("gpus", None)
        if len(contender.min_free) == 1:
            for name, milli in contender.min_free[0].scalars.items():
                size[name] = max(milli, size.get(name, 0))
        return size

    # --- Changes ---------------------------------------------------------------------------------

    def enlist(self, contender: Contender, listed: bool) -> None:
        """Add a framework to the members of its leaf, or remove it."""
        index = self.default_book.leaf(contender.role).index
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
        for agent_id, is_news in touched.items():
            agent = self._agents.get(agent_id)
            if agent is not self._rows.get(agent_id):
                self._place(agent_id, agent)
            if agent is not None:
                held = view.holdings(agent_id)
                if agent.total.has_reserved:
                    held = {**held, **_unused_reservations(agent_id, view)}
                self.placed[agent_id].put(agent_id, held, is_news=is_news)
        resized = {book.group.name for book in self.books.values() if book.is_resized}
        for book in self.books.values() if resized else ():
            if book.is_resized and not any(any(target.total) for target in book.targets):
                # This book has no targets yet, so bypass the rate limit on computing them.
                self.refreshed_s = -math.inf
            # Percentages in the plan refer to the whole group, so resizing one `Book` also requires
            # rebuilding the group's other books.
            if book.is_resized or (book.group.name in resized and (book.sizes or not book.owner)):
                book.rebuild()

    def _place(self, agent_id: str, agent: AgentRow | None) -> None:
        if self._rows.pop(agent_id, None) is not None:
            self.placed.pop(agent_id).remove_agent(agent_id)
        if agent is not None:
            groups = self.plan.groups
            group = groups[0] if len(groups) == 1 else next(matching_groups(self.plan, agent))
            book = self.books[book_name(group.name, self.host_owners.of(agent))]
            self._rows[agent_id], self.placed[agent_id] = agent, book
            book.add_agent(agent)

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
