"""The books of all groups under one plan, kept in step with the cluster."""

from __future__ import annotations

import copy
import math
from collections.abc import Iterable, Mapping
from typing import Final

from master.allocator.free_totals import reserved_scalars
from master.allocator.plan.book import Book, Pair, fitting
from master.allocator.plan.demand import Demand
from master.allocator.plan.groups import Meter, Vector, matching_groups, measure
from master.allocator.plan.model import DEFAULT_PREFERENCE, Plan
from master.allocator.plan.sites import Kind
from master.allocator.plan.survey import Sources, Survey
from master.allocator.plan.tree import UNLIMITED, Node
from master.allocator.revocation import quantities
from master.allocator.revocation.needs import Bundle
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow, ClusterView

# Plans with more nodes recompute their targets at most once per REFRESH_S_PER_NODE times their
# size, which keeps that work near 1% of the time. Hard rules are always enforced exactly.
SMALL_PLAN_NODES: Final = 100
REFRESH_S_PER_NODE: Final = 0.001


class PlanState:
    """A plan, its current interval, and the accounts of the cluster under it.

    Attributes:
        members: By leaf index, the frameworks that accept offers or watch the cell state.
        touched: The agents whose accounts must be read again.
        surveys: By group, the demand behind its targets. Groups without agents have none.
        stuck: The groups and frameworks for which nothing could be reclaimed.
        refresh_s: The minimum time between two computations of a group's targets.
    """

    # The ledger that `sync` last read.
    view: ClusterView

    def __init__(
        self,
        plan: Plan,
        interval: str,
        agents: Mapping[str, AgentRow],
        demand: Demand,
        sources: Sources,
    ) -> None:
        self.plan = plan
        self.interval = interval
        self.demand = demand
        self.sources = sources
        self.surveys: dict[str, Survey] = {}
        self.books = {group.name: Book(plan, group, interval) for group in plan.groups}
        self.members: dict[int, dict[Contender, None]] = {}
        self.touched = dict.fromkeys(agents)
        self._agents = agents
        self._placed: dict[str, tuple[AgentRow, str, Meter, Vector]] = {}
        size = len(self.books[plan.default_group].tree.nodes)
        self.refresh_s = 0.0
        if size > SMALL_PLAN_NODES:
            self.refresh_s = REFRESH_S_PER_NODE * size * len(plan.dimensions) ** 2
        self._refreshed_s = dict.fromkeys(self.books, -math.inf)
        # When the demand of a framework next expires.
        self._expiry_s = dict.fromkeys(self.books, math.inf)
        self.has_preferences = self._find_preferences()
        self.stuck: set[tuple[str, Contender]] = set()

    def copy(self) -> PlanState:
        """Return a copy with independent accounts, for a dry run."""
        made = copy.copy(self)
        made.books = {name: book.copy() for name, book in self.books.items()}
        made.surveys = dict(self.surveys)
        made.touched, made._placed = dict(self.touched), dict(self._placed)
        made._refreshed_s, made._expiry_s = dict(self._refreshed_s), dict(self._expiry_s)
        return made

    def switch(self, interval: str) -> None:
        """Take the settings of another interval."""
        self.interval = interval
        for book in self.books.values():
            book.switch(interval)
        self._refreshed_s = dict.fromkeys(self.books, -math.inf)
        self.has_preferences = self._find_preferences()

    def _find_preferences(self) -> bool:
        leaves = (leaf for book in self.books.values() for leaf in book.tree.leaves)
        return any(leaf.settings.prefer != DEFAULT_PREFERENCE for leaf in leaves)

    def book_of(self, agent_id: str) -> Book | None:
        """Return the book of an agent's group, or None if the agent has not been read yet."""
        placed = self._placed.get(agent_id)
        return None if placed is None else self.books[placed[1]]

    def members_of(self, leaf: Node) -> Iterable[Contender]:
        return self.members.get(leaf.index, ())

    def owned_resources(self, path: str) -> dict[str, int]:
        """Convert what a consumer owns in all groups to resources."""
        found: dict[str, int] = {}
        for book in self.books.values():
            node = book.tree.by_path[path]
            if node.settings.owned:
                owned = tuple([room.column.owned[node.index] for room in book.rooms])
                quantities.add(found, book.meter.amounts(owned))
        return {name: milli for name, milli in found.items() if milli}

    def entitlement(self, path: str) -> tuple[dict[str, int], dict[str, int]]:
        """Return a consumer's ownership and limit as the guarantee and limit of a role."""
        limits = []
        for book in self.books.values():
            if book.accounts or book.group.name == self.plan.default_group:
                units = [room.column.limit[book.tree.by_path[path].index] for room in book.rooms]
                amounts = book.meter.amounts(tuple(-1 if u == UNLIMITED else u for u in units))
                limits.append({name: milli for name, milli in amounts.items() if milli >= 0})
        names = [name for name in limits[0] if all(name in each for each in limits)]
        limit = quantities.whole({n: sum(each[n] for each in limits) for n in names})
        return quantities.whole(self.owned_resources(path)), dict.fromkeys(names, 0) | limit

    def covers(self, contender: Contender, bundle: Bundle, count: int) -> bool:
        """Return whether the deficits of a framework's leaf in all groups cover some bundles."""
        for name, site in self.sources.site_index.sites(contender, bundle).items():
            book = self.books[name]
            count -= min(
                site.room, fitting(book.deficit(book.leaf(contender.role)), site.least, count)
            )
        return count <= 0

    def most_when_idle(self, contender: Contender, bundle: Bundle) -> int:
        """Return how many bundles the hard rules of all groups allow if nobody holds anything."""
        found = 0
        for name, site in self.sources.site_index.sites(contender, bundle).items():
            book = self.books[name]
            most = book.available_when_idle(book.leaf(contender.role))
            found += fitting(most, site.least, site.room)
        return found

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
        self.view = view
        touched, self.touched = self.touched, {}
        for agent_id in touched:
            agent, placed = self._agents.get(agent_id), self._placed.get(agent_id)
            if placed is None or placed[0] is not agent:
                placed = self._place(agent_id, agent, placed[1] if placed is not None else None)
            if placed is None:
                continue
            agent, group, meter, size = placed
            held = view.holdings(agent_id)
            if agent.total.has_reserved:
                held = {**held, **_unused_reservations(agent_id, view, self.plan)}
            self.books[group].put(agent_id, meter, size, held)

    def _place(
        self, agent_id: str, agent: AgentRow | None, old_group: str | None
    ) -> tuple[AgentRow, str, Meter, Vector] | None:
        group = next(matching_groups(self.plan, agent)) if agent is not None else None
        if old_group is not None and (group is None or group.name != old_group):
            self.books[old_group].remove(agent_id)
            del self._placed[agent_id]
        if agent is None or group is None:
            self.sources.site_index.remove(agent_id)
            return None
        meter, size = measure(self.plan, group, agent)
        size = size if agent.active else self.books[group.name].zero
        self.sources.site_index.put(agent, Kind(group.name, agent.total, meter, size))
        self.books[group.name].stale = True
        placed = self._placed[agent_id] = agent, group.name, meter, size
        return placed

    # --- Targets ---------------------------------------------------------------------------------

    def retarget(self, now_s: float, *, force: bool = False) -> None:
        """Recompute the targets that are out of date, unless that was done too recently."""
        for name, book in self.books.items():
            if not (book.stale or now_s >= self._expiry_s[name]) or not book.accounts:
                continue
            # Without capacity there are no targets yet, so the first computation is never delayed.
            first = not book.rooms[0].column.capacity or name not in self.surveys
            if force or first or now_s >= self._refreshed_s[name] + self.refresh_s:
                self._refreshed_s[name] = now_s
                self._retarget(book, now_s)

    def next_refresh_s(self) -> float:
        """Return when postponed work on the targets is due, or infinity."""
        due_s = math.inf
        for name, book in self.books.items() if self.refresh_s else ():
            if book.stale and book.accounts:
                due_s = min(due_s, self._refreshed_s[name] + self.refresh_s)
        return due_s

    def _retarget(self, book: Book, now_s: float) -> None:
        survey = self.surveys[book.group.name] = Survey(book, self.demand, self.sources, self.view)
        survey.retarget(self.members, now_s)
        self._expiry_s[book.group.name] = survey.expiry_s

    def counted_once(self, now_s: float) -> PlanState:
        """Return a copy whose targets count each need in one group, and only whole gangs."""
        wanted = self.demand.lacking
        made = self._assigned(wanted, now_s)
        left = made.demand.lacking
        whole = {
            one: {b: count for b, count in bundles.items() if not (b.gang and left[one][b])}
            for one, bundles in wanted.items()
        }
        return made if whole == wanted else self._assigned(whole, now_s)

    def _assigned(
        self, wanted: Mapping[Contender, Mapping[Bundle, int]], now_s: float
    ) -> PlanState:
        """Return a copy in which each group's demand is what the earlier groups leave unmet."""
        made = self.copy()
        lacking = {one: dict(bundles) for one, bundles in wanted.items()}
        made.demand = self.demand.with_lacking(lacking)
        for name, book in made.books.items():
            if not book.accounts:
                continue
            made._retarget(book, now_s)
            deficits: dict[Node, Vector] = {}
            for one, bundles in lacking.items():
                leaf = book.leaf(one.role)
                for bundle, count, site in list(made.surveys[name].runnable(one)):
                    left = deficits.get(leaf) or book.deficit(leaf)
                    served = fitting(left, site.price, count)
                    deficits[leaf] = tuple(
                        [a - served * p for a, p in zip(left, site.price, strict=True)]
                    )
                    bundles[bundle] -= served
        return made


def _unused_reservations(
    agent_id: str, view: ClusterView, plan: Plan
) -> dict[Pair, Mapping[str, int]]:
    """Return the free reserved resources, which count as held so that they are never lent.

    Memory that tasks have left over does not make a further slot.
    """
    return {
        ("", role): each
        for role, each in reserved_scalars(view.free(agent_id)).items()
        if plan.rules.units != "slots" or "cpus" in each or "gpus" in each
    }
