"""Apply a plan to a pass: its targets are the top of each group's share tree."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial

from master.allocator.plan import reasons
from master.allocator.plan.book import Book, Pair
from master.allocator.plan.demand import State
from master.allocator.plan.model import UNPLANNED
from master.allocator.plan.state import PlanState
from master.allocator.quantities import Quantities, scaled, subtract, times_in, whole
from master.allocator.roles import Contender, Roster
from master.allocator.scheduler.demand import Want, fill
from master.allocator.scheduler.policy import Cause, Policy, Pool, Ranking, Spent, Terms
from master.allocator.scheduler.reach import Mask, Reach
from master.allocator.scheduler.shares import Key, Node, ShareTree
from master.allocator.scheduler.waits import Wait
from mesos_py.allocation import AllocatorOptions, ClusterView, Need
from mesos_py.resources import Resources


def guessed_size(state: PlanState, book: Book, contender: Contender) -> dict[str, int]:
    """Guess the next task of a framework without needs: like its last ones, or else one slot."""
    size = dict(state.demand.task_size(contender)) or whole(book.slot())
    if not contender.gpu_capable:
        size.pop("gpus", None)
    for name, milli in (
        contender.min_free[0].scalars.items() if len(contender.min_free) == 1 else ()
    ):
        size[name] = max(milli, size.get(name, 0))
    return size


def agents_of(book: Book, reach: Reach) -> Mask:
    """Return the agents that add capacity to a group."""
    key = book.tree.plan, book.group.name
    return reach.select(
        key, lambda a: a.agent_id in book.sizes and bool(book.sizes[a.agent_id].scalars)
    )


class PlanPolicy(Policy):
    """The rules of a plan, with one pool for each group. Creating it recomputes the targets.

    Args:
        is_preview: Whether to ignore delays and the pace, to show all that a plan would reclaim.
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
        is_preview: bool = False,
    ) -> None:
        self._state, self._rules, self._now_s = state, state.plan.rules, now_s
        self._is_preview = is_preview
        self._books = {name: book for name, book in state.books.items() if book.sizes}
        self._beyond_deadband: dict[tuple[str, Wait], bool] = {}
        super().__init__(options, roster, view, reach, ranking, waits)
        self.hold_s = self._rules.hold
        self.is_paused, self.is_hurried = bool(state.paused), state.is_rebalancing
        self.reclaims_first = self._rules.order == "reclaim-first"

    # --- Demand and targets ----------------------------------------------------------------------

    def could_start(self, wait: Wait) -> bool:
        if not super().could_start(wait):
            return False
        mask, count = self.reach.of_need(wait.contender, wait.need), 0
        for book in self._books.values():
            if agents := mask & agents_of(book, self.reach):
                most = book.available_when_idle(book.leaf(wait.contender.role))
                count += times_in({**self.reach.capacity(agents), **most}, wait.size)
        return count >= wait.together or self.reach.has_reserved

    def _make_pools(self) -> list[Pool]:
        state = self._state
        state.refreshed_s, state.expiry_s, state.confined = self._now_s, math.inf, {}
        books = self._books or {state.plan.default_group: state.books[state.plan.default_group]}
        self._pools = {name: self._survey(book) for name, book in books.items()}
        return list(self._pools.values())

    def _survey(self, book: Book) -> Pool:
        """Collect a group's demand, and compute the targets of its leaves."""
        reach, name = self.reach, book.group.name
        agents = agents_of(book, reach)
        tree = ShareTree(
            self.roster, reach.capacity(agents), self.options.unfair, partial(_consumer, book)
        )
        holdings: dict[Contender, Quantities] = {}
        for pair, held in self._without_offers(book).items():
            if (contender := self.roster.contender(*pair)) is not None:
                holdings[contender] = held
            else:
                tree.add(*pair, held, held)
        sizes = [
            (w.contender, w.size) for w in self.waits if reach.of_need(w.contender, w.need) & agents
        ]
        hungry = list(self._hungry(book, agents, holdings))
        wants = [*self._waiting_wants(agents, holdings), *(want for want, _ in hungry)]
        for contender, count in fill(tree, holdings, wants, reach, agents).items():
            self._state.confined.setdefault((name, book.leaf(contender.role).index), count)
        sizes += ((want.contender, size) for want, size in hungry)
        slot, unplanned = book.slot(), book.tree.by_path[UNPLANNED]
        firsts = [size for contender, size in sizes if book.leaf(contender.role) is unplanned]
        firsts += (
            n.resources.scalars for c in holdings if book.leaf(c.role) is unplanned for n in c.needs
        )
        leaves = {book.tree.by_path[node.key.consumer].index: node for node in tree.root.children}
        book.retarget(
            {index: tuple(map(node.demand, book.names)) for index, node in leaves.items()},
            {book.leaf(want.contender.role).index for want, _ in hungry},
            tuple(
                [
                    math.gcd(slot.get(n, 0), *{s.get(n, 0) for _, s in sizes}) or 1
                    for n in book.names
                ]
            ),
            min(tuple([size.get(n, 0) for n in book.names]) for size in firsts or [slot]),
        )
        return Pool(name, agents, tree)

    def _without_offers(self, book: Book) -> dict[Pair, Quantities]:
        found: dict[Pair, Quantities] = dict(book.held_by)
        # Views written for earlier releases lack this method.
        for framework_id in {pair[0] for pair in found} if hasattr(self.view, "offers_to") else ():
            for offer in self.view.offers_to(framework_id):
                if offer.agent_id in book.sizes and (pair := (framework_id, offer.role)) in found:
                    found[pair] = subtract(found[pair], offer.resources.scalars)
        return found

    def _hungry(
        self, book: Book, agents: Mask, holdings: Mapping[Contender, Quantities]
    ) -> Iterator[tuple[Want, Quantities]]:
        """Yield a want for everything, and the task size, of each framework that may have one."""
        state, demand = self._state, self._state.demand
        for contender in (each for members in state.members.values() for each in members):
            kind = demand.state(contender, book.group.name, self._now_s)
            if kind is State.COMMITTING:
                state.expiry_s = min(state.expiry_s, demand.committing_until_s(contender))
            elif kind is not State.HUNGRY:
                continue
            size = guessed_size(state, book, contender)
            mask = self.reach.of_contender(contender) & agents
            if known := demand.task_size(contender):
                mask &= self.reach.of_need(contender, Need(contender.role, Resources(dict(known))))
            if mask and size:
                everything = scaled(size, 1 + times_in(self.reach.capacity(mask), size))
                yield Want(contender, mask, subtract(everything, holdings.get(contender, {}))), size

    def divide(self) -> None:
        """Give each leaf its target and its ownership, and divide the target among its members."""
        for name, _, tree in self.pools:
            book = self._state.books[name]
            for wait in self.waits:
                tree.path(*wait.contender.pair)
            for node in tree.root.children:
                index, owned = book.tree.by_path[node.key.consumer].index, dict[str, int]()
                for room, target in zip(book.rooms, book.targets, strict=True):
                    units = room.column.owned[index]
                    # If the group has shrunk, an owner of a low rank gets less than it owns.
                    is_short = target.own[index] < min(units, target.want[index])
                    owned |= (
                        {room.column.name: target.own[index] if is_short else units}
                        if units
                        else {}
                    )
                node.guarantee = owned
                # What the plan does not count is not divided.
                share = node.want | dict(
                    zip(book.names, book.target(book.tree.nodes[index]), strict=True)
                )
                tree.divide(node, share)

    # --- The order -------------------------------------------------------------------------------

    def pool_of(self, agent_id: str) -> Pool:
        book = self._state.book_of(agent_id)
        return self.pools[0] if book is None else self._pools[book.group.name]

    def pools_for(self, contender: Contender) -> Sequence[Pool]:
        if not self._state.has_preferences:
            return self.pools
        return sorted(self.pools, key=lambda p: self._book(p).leaf(contender.role).settings.prefer)

    def position(self, node: Node) -> tuple[float, ...]:
        if node.key.kind == "consumer":
            books = map(self._book, self.pools)
            return min(book.key(book.tree.by_path[node.key.consumer].index)[:3] for book in books)
        nodes = ((pool.shares, pool.shares.nodes.get(node.key)) for pool in self.pools)
        return (sum(shares.usage(each) for shares, each in nodes if each is not None),)

    def _book(self, pool: Pool) -> Book:
        return self._state.books[pool.name]

    # --- Reclaim ---------------------------------------------------------------------------------

    def due_s(self, pool: Pool, wait: Wait, since_s: float, *, is_guaranteed: bool) -> float:
        delay_s = 0.0 if is_guaranteed and self.reclaims_first else self._rules.reclaim_delay
        return -math.inf if self._is_preview else max(since_s, self._state.quiet_until_s) + delay_s

    def may_take_share(self, pool: Pool, wait: Wait, victim: Node) -> bool:
        if self._rules.order == "no-share-reclaim":
            return False
        if victim.key.kind != "consumer":
            return True
        book = self._book(pool)
        consumer, *_, framework = pool.shares.path(*wait.contender.pair)
        exact = dict(
            zip(book.names, book.exact_target(book.leaf(wait.contender.role)), strict=True)
        )
        # A task that only the rounding of the target allows is reclaimed only as a first task.
        is_rounded = any(
            consumer.held.get(n, 0) + m > exact.get(n, math.inf) for n, m in wait.size.items()
        )
        if is_rounded and any(consumer.held.values()):
            return False
        least = 1 - self._rules.deadband
        is_beyond = (
            any(
                consumer.held.get(n, 0) < least * consumer.share[n] for n in wait.size if n in exact
            )
            or not any(framework.held.values())
            or wait.paid > 0
        )
        # The first answer stands, so that a reclaim that has begun goes on to the target.
        return self._beyond_deadband.setdefault((pool.name, wait), is_beyond or least == 1)

    def terms(self, pool: Pool, role: str) -> Terms:
        leaf = self._book(pool).leaf(role)
        settings, kind = leaf.settings, 0 if not leaf.fraction else 1 if leaf.lenders else 2
        is_prompt = self.is_hurried and settings.rebalance
        return Terms(settings.reclaim_grace, (kind, -settings.rank), settings.min_run, is_prompt)

    def is_enough(self, spent: Spent, *, is_guaranteed: bool) -> bool:
        if self.is_hurried or self._is_preview:
            return False
        most_tasks = max(1.0, self._rules.max_kills_per_s * self.options.revocation_interval_s)
        is_full = spent.fraction_for_shares >= self._rules.max_reclaim_per_round - 1e-9
        return spent.new_tasks >= most_tasks or (is_full and not is_guaranteed)

    def reason(self, pool: Pool, claimant: Contender, victim_role: str, cause: Cause) -> str:
        if cause is Cause.OWN_WORK:
            return super().reason(pool, claimant, victim_role, cause)
        return reasons.reclaimed(self._book(pool), claimant, victim_role)

    def why_never(self, wait: Wait) -> str:
        if not Policy.could_start(self, wait):
            return super().why_never(wait)
        mask = self.reach.of_need(wait.contender, wait.need)
        for book in self._books.values():
            if mask & agents_of(book, self.reach):
                leaf, wanted = book.leaf(wait.contender.role), scaled(wait.size, wait.together)
                return f"consumer {leaf.path}: {reasons.why_no_room(book, leaf, wanted)} (plan)"
        return "the agents that it can use have no slots (plan)"

    def why_held_back(self, wait: Wait) -> str:
        if self._state.paused:
            return f"reclaim is paused: {self._state.paused}"
        if self._rules.order == "no-share-reclaim" and not self._is_owner(wait):
            return "shares are not reclaimed (order), so it waits for tasks to end"
        if False in (self._beyond_deadband.get((pool.name, wait)) for pool in self.pools):
            return "what it lacks is within the deadband, so it waits for tasks to end"
        return ""

    def _is_owner(self, wait: Wait) -> bool:
        paths = (pool.shares.path(*wait.contender.pair) for pool in self.pools)
        return any(path[0].units_within_guarantee(wait.size) for path in paths)


def _consumer(book: Book, role: str) -> Node:
    leaf = book.leaf(role)
    return Node(Key("consumer", leaf.path), leaf.fraction or 1e-6)
