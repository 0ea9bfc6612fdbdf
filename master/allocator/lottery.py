"""The lottery allocator, which holds a weighted random draw for each agent.

The draw descends the role tree. Sibling roles win in proportion to their weights, and the
users of a role, like the frameworks of a user, have equal chances. If the winner cannot use the
agent, drawing continues without replacement. Agents that several frameworks prefer are therefore
shared by weight, whereas DRF would give them all to the framework with the lowest usage. See
Hindman et al., "Mesos", NSDI 2011, section 4.3, and Waldspurger and Weihl, OSDI 1994.

Current allocations and priorities are ignored. A role's own frameworks compete with its subroles as
one more sibling of weight 1.
"""

from __future__ import annotations

from bisect import bisect
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import accumulate
from math import inf, log
from operator import attrgetter
from typing import Final
from zlib import crc32

from master.allocator.engine import Engine
from master.allocator.rng import SplitMix64
from master.allocator.roles import Contender, Role, Roster
from master.allocator.sorter import OnFailure, Positions, Sorter
from mesos_py.allocation import AllocatorOptions, ClusterView
from mesos_py.policy import ancestors
from mesos_py.resources import Resources

_by_name: Final = attrgetter("role", "framework_id")


class TicketPool:
    """Weighted entries to draw from: sibling roles, or the frameworks of one role."""

    __slots__ = ("_sums", "_tickets", "entries")

    def __init__(self, entries: list[TicketPool | Contender], weights: list[float]) -> None:
        self.entries = entries
        # Normalize by the largest weight so that sums cannot overflow.
        maximum = max(weights, default=1.0)
        self._tickets = [weight / maximum for weight in weights]
        even = all(weight == maximum for weight in weights)
        self._sums = None if even else list(accumulate(self._tickets))

    def draw(self, rng: SplitMix64) -> Iterator[TicketPool | Contender]:
        """Draw all entries lazily, without replacement. The first draw usually suffices."""
        if self._sums is None:
            return _shuffled(self.entries, rng)
        return self._weighted(self._sums, rng)

    def _weighted(self, sums: list[float], rng: SplitMix64) -> Iterator[TicketPool | Contender]:
        last = len(self.entries) - 1
        first = min(bisect(sums, rng.fraction() * sums[-1]), last)
        yield self.entries[first]
        # Sorting by exponential waiting time is equivalent to repeated weighted draws (Efraimidis
        # and Spirakis, 2006).
        times = [
            (-log(rng.fraction()) / tickets if tickets else inf, number)
            for number, tickets in enumerate(self._tickets)
            if number != first
        ]
        times.sort()
        for _, number in times:
            yield self.entries[number]


def _shuffled(
    entries: list[TicketPool | Contender], rng: SplitMix64
) -> Iterator[TicketPool | Contender]:
    rest = list(entries)
    while rest:
        number = rng.below(len(rest))
        drawn, rest[number] = rest[number], rest[-1]
        rest.pop()
        yield drawn


class Lottery:
    """A sorter that draws a new random framework order for every grant.

    Draws depend on the seed, the number of grants before this cycle and the agent ID, so `explain`
    can predict the next cycle for agents that are open to all frameworks.
    """

    def __init__(self, roster: Roster, pool: TicketPool, seed: int, grants_made: int) -> None:
        self._root = roster.root
        self._tree = roster.tree
        self._all = pool
        self._seed = seed
        self._grants_made = grants_made
        self._agent_id = ""
        self._draws = 0
        self._subset_cache: tuple[Collection[Contender] | None, TicketPool] = (
            None,
            TicketPool([], []),
        )

    def walk(
        self, only: Collection[Contender] | None = None, agent_id: str = ""
    ) -> Iterator[Contender]:
        if agent_id != self._agent_id:
            self._agent_id = agent_id
            self._draws = 0
        self._draws += 1
        agent = crc32(agent_id.encode("utf-8", "surrogatepass"))
        rng = SplitMix64(self._seed, self._grants_made, agent, self._draws)
        waiting = [self._pool(only).draw(rng)]
        while waiting:
            for drawn in waiting[-1]:
                if isinstance(drawn, TicketPool):
                    waiting.append(drawn.draw(rng))
                    break
                yield drawn
            else:
                waiting.pop()

    def charge(self, contender: Contender, granted: Resources) -> None:
        """Do nothing; grants do not affect lottery odds."""

    def explain_rank(self, contender: Contender, winner: Contender) -> str:
        return "it won the current lottery draw for this agent"

    def positions(self) -> Positions:
        """Rank siblings by weight; equal weights share a position."""
        found: dict[tuple[str, str], tuple[int, int]] = {}
        for node in self._root.subtree():
            for framework_id in node.contending:
                found[node.name, framework_id] = 1, len(node.contending)
            children = [child for child in node.children.values() if child.competing]
            own = [1.0] if node.contending and node is not self._root else []
            weights = [child.weight for child in children] + own
            for child in children:
                before = sum(weight > child.weight for weight in weights)
                found[child.name, ""] = before + 1, len(weights)
        return found

    def _pool(self, only: Collection[Contender] | None) -> TicketPool:
        if only is None:
            return self._all
        # Agents examined for the same woken contenders share one collection object.
        if self._subset_cache[0] is not only:
            # Sort for reproducibility: set order varies between runs.
            contending = (one for one in only if one.contending)
            self._subset_cache = only, _build_pool_for(self._tree, sorted(contending, key=_by_name))
        return self._subset_cache[1]


def build_pool(roster: Roster) -> TicketPool:
    """Build the ticket pool for all active contenders."""
    nodes = roster.root.subtree()
    return _build_pool_for(roster.tree, (one for node in nodes for one in node.contending.values()))


def _build_pool_for(tree: Mapping[str, Role], contenders: Iterable[Contender]) -> TicketPool:
    """Build nested ticket pools for the roles that contain the given contenders."""
    own: dict[str, list[Contender]] = {}
    for contender in contenders:
        own.setdefault(contender.role, []).append(contender)
    inside = dict.fromkeys(above for role in own for above in ancestors(role))
    # Parent role -> child pools and their weights.
    below: dict[str, list[tuple[TicketPool, float]]] = {}
    for role in sorted(inside, key=_depth, reverse=True):
        pool = _role_pool(below.get(role, []), own.get(role, []))
        below.setdefault(role.rpartition("/")[0], []).append((pool, tree[role].weight))
    return _role_pool(below.get("", []), [])


def _role_pool(below: list[tuple[TicketPool, float]], frameworks: list[Contender]) -> TicketPool:
    by_user: dict[str, list[TicketPool | Contender]] = {}
    for contender in frameworks:
        by_user.setdefault(contender.user, []).append(contender)
    users = [
        TicketPool(own, [1.0] * len(own)) if len(own) > 1 else own[0] for own in by_user.values()
    ]
    alone = TicketPool(users, [1.0] * len(users))
    if not below:
        return alone
    both = [*below, (alone, 1.0)] if frameworks else below
    return TicketPool([pool for pool, _ in both], [weight for _, weight in both])


def _depth(role: str) -> int:
    return role.count("/")


class LotteryAllocator(Engine):
    """An allocator that offers each agent by weighted random draw."""

    by_chance = True

    def __init__(self, options: AllocatorOptions | None = None) -> None:
        super().__init__(options)
        # Cached by roster version, because building the pool costs more than most cycles.
        self._pool = self.roster.version, build_pool(self.roster)

    def make_ranking(self, view: ClusterView, grants_made: int, on_failure: OnFailure) -> Sorter:
        if self._pool[0] != self.roster.version:
            self._pool = self.roster.version, build_pool(self.roster)
        return Lottery(self.roster, self._pool[1], self.options.seed, grants_made)
