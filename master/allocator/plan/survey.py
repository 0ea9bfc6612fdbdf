"""Collect the demand in each resource group, and compute each leaf consumer's target from it."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cached_property

from master.allocator.plan import advance_reservations
from master.allocator.plan.book import Book, Pair
from master.allocator.plan.demand import State
from master.allocator.plan.groups import Vector
from master.allocator.plan.model import UNPLANNED
from master.allocator.plan.own_hosts import OwnHosts
from master.allocator.plan.state import PlanState
from master.allocator.quantities import Quantities, add, scaled, subtract, times_in
from master.allocator.roles import Contender, Roster
from master.allocator.scheduler import windows
from master.allocator.scheduler.demand import Want, fill
from master.allocator.scheduler.policy import Policy, Pool, Ranking
from master.allocator.scheduler.reach import Mask, Reach
from master.allocator.scheduler.shares import Key, Node, ShareTree
from master.allocator.scheduler.waits import Wait
from master.allocator.user_caps import UserCaps
from mesos_py.allocation import AllocatorOptions, ClusterView, Need
from mesos_py.resources import Resources

# The weight of a consumer whose share ratio is 0.
_NO_WEIGHT = 1e-6


def agents_of(book: Book, reach: Reach) -> Mask:
    """Return the bitmask of the agents that contribute capacity to `book`."""
    if book.hosts == reach.everywhere.bit_length():
        return reach.everywhere
    key, sizes = (book.tree.plan, book.tree.interval, book.name), book.sizes
    return reach.select(key, lambda a: a.agent_id in sizes and bool(sizes[a.agent_id].scalars))


class Retargeting(Policy):
    """A policy that recomputes the consumers' targets when it is created.

    Both scheduling passes and ordinary offers depend on these targets.

    Attributes:
        at_home: For each `Wait`, the number of tasks that fit on hosts that their consumer owns.
    """

    def __init__(
        self,
        options: AllocatorOptions,
        roster: Roster,
        view: ClusterView,
        reach: Reach,
        ranking: Ranking,
        waits: Iterable[Wait],
        *,
        state: PlanState,
        now_s: float,
    ) -> None:
        self.state = state
        self.now_s = now_s
        self.books = [book for book in state.books.values() if book.sizes] or [state.default_book]
        self._reserved_agents: dict[str, Mask] = {}
        super().__init__(options, roster, view, reach, ranking, waits, now_s)

    def could_start(self, wait: Wait) -> bool:
        if not super().could_start(wait):
            return False
        role = wait.contender.role
        mask = self.agents_for(wait)
        reserved = mask & self._agents_reserved_for(role)
        counts, limits = Counter[str](), Counter[str]()
        for book in self.books:
            if agents := mask & agents_of(book, self.reach):
                leaf, group = book.leaf(role), book.group.name
                allowed = book.available_when_empty(leaf)
                counts[group] += times_in({**self.reach.capacity(agents), **allowed}, wait.size)
                if agents & reserved:
                    counts[group] += times_in(self.reach.capacity(agents & reserved), wait.size)
                # The sum above can exceed the consumer's limit. That limit covers the whole group,
                # including owned hosts and advance reservations, so apply it to the total.
                is_shared = book.siblings or reserved
                most = book.tasks_within_limit(leaf, wait.size) if is_shared else counts[group]
                limits[group] = max(limits[group], most)
        return (counts & limits).total() >= wait.together or self.reach.has_reserved

    def _agents_reserved_for(self, role: str) -> Mask:
        """Return the agents on which a role has an active or imminent advance reservation."""
        if role not in self._reserved_agents:
            notice_s = self.options.revocation_grace_s
            self._reserved_agents[role] = self.reach.mask_of(
                a for a in self.reach.with_windows if windows.open_to(a, role, self.now_s, notice_s)
            )
        return self._reserved_agents[role]

    def _make_pools(self) -> list[Pool]:
        self.state.refreshed_s, self.state.expiry_s, self.state.confined = self.now_s, math.inf, {}
        self.surveys = [Survey(self, book) for book in self.books]
        self.at_home = self._fit_at_home()
        for survey in self.surveys:
            survey.wants += self._wants_in(survey)
            survey.retarget()
        return []

    def _fit_at_home(self) -> dict[Wait, int]:
        homes: dict[str, list[tuple[Book, Mask]]] = {}
        for survey in self.surveys:
            if (owner := survey.book.tree.owner) is not None and not owner.children:
                homes.setdefault(owner.path, []).append((survey.book, survey.agents))
        waits: dict[str, list[Wait]] = {}
        for wait in self.waits if homes else ():
            waits.setdefault(self.books[0].leaf(wait.contender.role).path, []).append(wait)
        found: dict[Wait, int] = {}
        for path in (each for each in homes if each in waits):
            leaf = self.books[0].tree.by_path[path]
            found |= OwnHosts(self, homes[path], leaf, self.now_s).fit(waits[path])
        return found

    def is_served_at_home(self, book: Book, wait: Wait) -> bool:
        """Return whether some tasks of `wait` fit on their consumer's own hosts, outside `book`."""
        return wait in self.at_home and book.owner != book.leaf(wait.contender.role).path

    def declared_wants(self, agents: Mask, holdings: Mapping[Contender, Quantities]) -> list[Want]:
        """Return all waiting work that can run on `agents`, even if it fits on owned hosts."""
        return self._waiting_wants(agents, holdings)

    def _wants_in(self, survey: Survey) -> list[Want]:
        """Return the waiting work in a `Book`, except tasks that fit on owned hosts elsewhere."""
        waits = self.waits
        if self.at_home:
            self.waits = [
                replace(wait, count=wait.count - self.at_home[wait])
                if self.is_served_at_home(survey.book, wait)
                else wait
                for wait in waits
            ]
            self.waits = [wait for wait in self.waits if wait.count]
        found = self._waiting_wants(survey.agents, survey.holdings)
        self.waits = waits
        return found


class Survey:
    """The usage and demand of each framework on the agents of one `Book`.

    Attributes:
        holdings: The resources that each framework holds, excluding offers.
        wants: The resources that the frameworks want in addition to `holdings`.
        inferred: The part of `wants` that is inferred for frameworks that declare no `Need`.
        ownerless: Unused reservations, and the tasks of frameworks that have left their role.
    """

    def __init__(self, policy: Retargeting, book: Book) -> None:
        self.book = book
        self.agents = agents_of(book, policy.reach)
        self.holdings: dict[Contender, Quantities] = {}
        self.wants: list[Want] = []
        self.inferred: dict[Contender, Quantities] = {}
        self.ownerless: dict[Pair, Quantities] = {}
        self._policy = policy
        # `_unbounded` has the leaf consumers with unlimited demand. `_sizes` has the role and size
        # of the waiting tasks.
        self._unbounded: set[int] = set()
        self._sizes: list[tuple[str, Quantities]] = []
        for pair, held in self._held_without_offers().items():
            if (contender := policy.roster.contender(*pair)) is not None:
                self.holdings[contender] = held
            else:
                self.ownerless[pair] = held
        for wait in policy.waits:
            if policy.agents_for(wait) & self.agents:
                self._sizes.append((wait.contender.role, wait.size))
        self._add_inferred_demand()

    def _held_without_offers(self) -> dict[Pair, Quantities]:
        book, view = self.book, self._policy.view
        found: dict[Pair, Quantities] = dict(book.held_by)
        for framework_id in {framework_id for framework_id, _ in found}:
            for offer in view.offers_to(framework_id):
                pair = framework_id, offer.role
                if offer.agent_id in book.sizes and pair in found:
                    found[pair] = subtract(found[pair], offer.resources.scalars)
        return found

    def _add_inferred_demand(self) -> None:
        """Add unlimited demand for the frameworks that declare none but seem to want more."""
        book, state, reach = self.book, self._policy.state, self._policy.reach
        # Cache the eligible agents and the demand, which are the same for most frameworks.
        known: dict[object, tuple[Mask, Quantities]] = {}
        roster = self._policy.roster
        caps = UserCaps(roster, self._policy.view) if roster.user_caps else None
        for contender in state.all_members():
            kind = state.demand.state(contender, book.group.name, self._policy.now_s)
            if kind is State.COMMITTING:
                state.expiry_s = min(state.expiry_s, state.demand.committing_until_s(contender))
            elif kind is not State.HUNGRY:
                continue
            size, task = state.guessed_size(book, contender), state.demand.task_size(contender)
            owner = contender.role if reach.has_reserved else None
            key = reach.of_contender(contender), tuple(size.items()), tuple(task.items()), owner
            if key not in known:
                known[key] = self._everything(contender, size, task)
            mask, everything = known[key]
            if everything:
                more = subtract(everything, self.holdings.get(contender, {}))
                count = times_in(everything, size) if caps else 0
                most = caps.take(contender, Need("", Resources(size)), count) if caps else 0
                if most < count:
                    more = scaled(size, most)
                else:
                    self._unbounded.add(book.leaf(contender.role).index)
                self.wants.append(Want(contender, mask, more))
                self.inferred[contender] = more
                self._sizes.append((contender.role, size))

    def _everything(
        self, contender: Contender, size: Quantities, task: Quantities
    ) -> tuple[Mask, Quantities]:
        """Return the agents that a framework can use, and a demand just above their capacity."""
        reach = self._policy.reach
        mask = reach.of_contender(contender) & self.agents
        if task:
            mask &= reach.of_need(contender, Need(contender.role, Resources(dict(task))))
        if not (mask and size):
            return 0, {}
        is_whole_group = mask == self.agents and size.keys() <= self.book.total.keys()
        capacity = self.book.total if is_whole_group else reach.capacity(mask)
        return mask, scaled(size, 1 + times_in(capacity, size))

    @cached_property
    def shares(self) -> ShareTree:
        """The usage and demand as a `ShareTree` whose top level is the plan's leaf consumers."""
        policy, book = self._policy, self.book
        capacity = policy.reach.capacity(self.agents)
        tree = ShareTree(policy.roster, capacity, policy.options.unfair, self._consumer_node)
        for pair, held in self.ownerless.items():
            tree.add(*pair, held, held)
        confined = fill(tree, self.holdings, self.wants, policy.reach, self.agents)
        for contender, count in confined.items():
            key = book.name, book.leaf(contender.role).index
            policy.state.confined.setdefault(key, count)
        return tree

    @cached_property
    def held_by_leaf(self) -> Mapping[int, Quantities]:
        """The resources that each leaf consumer holds, excluding offers, by node index."""
        found: dict[int, dict[str, int]] = {}
        parts = [(role, held) for (_, role), held in self.ownerless.items()]
        parts += ((contender.role, held) for contender, held in self.holdings.items())
        for role, held in parts:
            add(found.setdefault(self.book.leaf(role).index, {}), held)
        return found

    def _consumer_node(self, role: str) -> Node:
        leaf = self.book.leaf(role)
        return Node(Key("consumer", leaf.path), leaf.fraction or _NO_WEIGHT)

    def retarget(self) -> None:
        """Compute the target allocation of each leaf consumer from the surveyed demand."""
        book, sizes = self.book, [size for _, size in self._sizes]
        grains = [
            math.gcd(book.slot.get(name, 0), *{size.get(name, 0) for size in sizes}) or 1
            for name in book.names
        ]
        policy = self._policy
        floors, changes_s = advance_reservations.floors(
            book, policy.reach.with_windows, policy.now_s, policy.options.revocation_grace_s
        )
        policy.state.expiry_s = min(policy.state.expiry_s, changes_s)
        first = self._unplanned_task()
        book.retarget(self._demand(), self._unbounded, tuple(grains), first, floors)

    def _demand(self) -> Mapping[int, Quantities]:
        """Return the demand of each leaf consumer, by node index.

        The share tree is built only if some work is confined to a subset of the agents, or a role
        has a limit.
        """
        book, found = self.book, dict[int, dict[str, int]]()
        is_confined = any(want.agents != self.agents for want in self.wants)
        if is_confined or any(role.policy.limit for role in self._policy.roster.roles.values()):
            for node in self.shares.root.children:
                index = book.tree.by_path[node.key.consumer].index
                found[index] = {name: node.demand(name) for name in book.names}
            return found
        found = {index: dict(held) for index, held in self.held_by_leaf.items()}
        for want in self.wants:
            add(found.setdefault(book.leaf(want.contender.role).index, {}), want.amounts)
        return found

    def _unplanned_task(self) -> Vector:
        """Return the smallest task size of the roles that the plan does not list, or one slot."""
        book, unplanned = self.book, self.book.tree.by_path[UNPLANNED]
        sizes = [size for role, size in self._sizes if book.leaf(role) is unplanned]
        for contender in self.holdings:
            if contender.needs and book.leaf(contender.role) is unplanned:
                sizes += (need.resources.scalars for need in contender.needs)
        return min(_vector(size, book.names) for size in sizes or [book.slot])


def _vector(amounts: Quantities, names: Sequence[str]) -> Vector:
    return tuple(amounts.get(name, 0) for name in names)
