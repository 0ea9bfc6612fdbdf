"""Turn the demand of frameworks into the wants of one group's leaves.

Demand counts only where it can run. Work that is confined to a part of the group first shares that
part with the other work confined to it, and then wants no more than it got there.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from operator import add, gt, sub
from typing import Final, NamedTuple

from master.allocator.headroom import Headroom
from master.allocator.plan.book import Book, Pair, exceeds
from master.allocator.plan.demand import Demand, State
from master.allocator.plan.groups import Vector
from master.allocator.plan.members import split
from master.allocator.plan.model import UNPLANNED
from master.allocator.plan.sites import Site, SiteIndex
from master.allocator.plan.tree import Node
from master.allocator.revocation import quantities
from master.allocator.revocation.needs import Bundle
from master.allocator.roles import Contender, Roster
from mesos_py.allocation import ClusterView
from mesos_py.policy import ancestors
from mesos_py.resources import Resources
from mesos_py.resources.vector import MILLI

# Only the parts with the most unmet demand are divided separately.
_MAX_PARTS: Final = 32
# A set of agents that no part contains.
_NO_PART: Final = -1


class Sources(NamedTuple):
    """The live state that a survey reads. `rules` has the role limits."""

    roster: Roster
    rules: Headroom
    site_index: SiteIndex


@dataclass(slots=True)
class _Want:
    """Some of a framework's demand, of which it holds `held`, and the agents that can serve it."""

    pair: Pair
    leaf: int
    agents: int
    units: Vector
    held: Vector


class Survey:
    """The demand in one group when its targets were last computed.

    Attributes:
        expiry_s: When the demand of a framework next expires.
        confined: By leaf index, the number of agents in the part that reduced its want.
    """

    def __init__(self, book: Book, demand: Demand, sources: Sources, view: ClusterView) -> None:
        self._book = book
        self._demand = demand
        self._roster, self._rules, self._index = sources
        self._view = view
        self._everywhere = self._index.groups.get(book.group.name, 0)
        self.expiry_s = math.inf
        self.confined: dict[int, int] = {}
        self._unmet: dict[int, list[_Want]] = {}
        self._hungry: set[int] = set()
        # The units on agents that take no new tasks, which nobody else could use.
        self._stranded: dict[Pair, Vector] = {}
        # All demand of the leaves whose wants were reduced.
        self._reduced: dict[int, list[_Want]] = {}

    def retarget(self, members: Mapping[int, Iterable[Contender]], now_s: float) -> None:
        """Collect the demand, and recompute the book's targets."""
        book = self._book
        self._collect(members, now_s)
        parts = self._parts()
        if book.inactive and self._unmet:
            parts.append(self._everywhere)
            for agent_id in book.inactive:
                for pair, holding in book.accounts[agent_id].holdings.items():
                    self._stranded[pair] = _sum(holding.paid, [self._stranded.get(pair, book.zero)])
        if parts or self._rules.quota:
            everything = [want for index in book.holders for want in self._held(index)]
            everything += (want for wants in self._unmet.values() for want in wants)
            reduced = self._apply_role_limits(everything) if self._rules.quota else set()
            for part in parts:
                reduced |= self._share_part(part, everything)
            for want in (each for each in everything if each.leaf in reduced):
                self._reduced.setdefault(want.leaf, []).append(want)
        wants = {
            index: _sum(book.held(book.tree.nodes[index]), (each.units for each in unmet))
            for index, unmet in self._unmet.items()
        }
        for index in self._hungry if len(book.zero) > 1 else ():
            # Holdings must not change the proportions of an unlimited demand.
            wants[index] = _sum(book.zero, (each.units for each in self._unmet[index]))
            wants[index] = tuple(map(max, wants[index], book.held(book.tree.nodes[index])))
        for index, reduced_wants in self._reduced.items():
            wants[index] = _sum(book.zero, (each.units for each in reduced_wants))
        book.retarget(wants, self._hungry - self._reduced.keys())

    def shares(self, leaf: Node, amount: Vector, *, fair: bool = False) -> dict[Pair, Vector]:
        """Divide an amount among a leaf's frameworks; if `fair`, as if each wanted all of it."""
        wants = {} if leaf.index in self._reduced else dict(self._book.holders.get(leaf.index, {}))
        for want in self._reduced.get(leaf.index) or self._unmet.get(leaf.index, []):
            wants[want.pair] = _sum(want.units, [wants.get(want.pair, self._book.zero)])
        return split(amount, dict.fromkeys(wants, amount) if fair else wants, self._roster)

    def is_stated(self, pair: Pair) -> bool:
        return pair in self._demand.stated

    # --- Where work can run ----------------------------------------------------------------------

    def site(self, contender: Contender, bundle: Bundle, count: int = 1) -> Site | None:
        """Return where a need can run in the group. A gang must also fit into the cluster."""
        sites = self._index.sites(contender, bundle)
        if bundle.gang and sum(each.room for each in sites.values()) < count:
            return None
        return sites.get(self._book.group.name)

    def runnable(
        self, contender: Contender, *, with_offers: bool = True
    ) -> Iterator[tuple[Bundle, int, Site]]:
        """Yield the unmet needs of a framework that can run in the group."""
        waiting = self._demand.waiting.get(contender, {})
        unmet = self._demand.lacking.get(contender, {}) if with_offers else waiting
        for bundle, count in unmet.items():
            if (site := self.site(contender, bundle, waiting.get(bundle, count))) is not None:
                yield bundle, count, site

    def guessed_site(self, contender: Contender) -> Site | None:
        """Return where a framework without needs can run, and what its next task may cost."""
        book, size = self._book, self._demand.task_size(contender)
        site = self.site(contender, Bundle(Resources(dict(size))))
        if site is None or any(site.price):
            return site
        price: Vector = (book.scale,)
        if len(book.zero) > 1:
            price = book.meter.cost(book.group.slot or {})
            price = price if any(price) else book.meter.cost(typical_task(book))
        return site._replace(price=price, least=price)

    # --- Collecting ------------------------------------------------------------------------------

    def _collect(self, members: Mapping[int, Iterable[Contender]], now_s: float) -> None:
        book, demand, name = self._book, self._demand, self._book.group.name
        grain, unplanned = book.scale, book.tree.by_path[UNPLANNED].index
        firsts: list[Vector] = []
        for index, contenders in members.items():
            for contender in contenders:
                state = demand.state(contender, name, now_s)
                found: list[tuple[Site, Vector]] = []
                if state is State.STATED:
                    found = [
                        (site, _times(site.price, count))
                        for bundle, count, site in self.runnable(contender)
                        if not bundle.gang or self.may_ever_start(contender, bundle, site)
                    ]
                elif state in (State.HUNGRY, State.COMMITTING):
                    if (site := self.guessed_site(contender)) is not None:
                        found = [(site, book.everything(site.price))]
                        self._hungry.add(index)
                    if state is State.COMMITTING:
                        self.expiry_s = min(self.expiry_s, demand.committing_until_s(contender))
                pair = contender.framework_id, contender.role
                for site, units in found:
                    grain = math.gcd(grain, site.price[0], site.least[0])
                    want = _Want(pair, index, site.agents, units, book.zero)
                    self._unmet.setdefault(index, []).append(want)
                if index == unplanned:
                    firsts += (site.price for site, _ in found)
                    firsts += (site.price for site, _ in self._met(contender))
        if not firsts and (holders := book.holders.get(unplanned)):
            firsts = [min(*holders.values(), (book.scale,))] if len(book.zero) == 1 else []
        book.set_task_sizes(grain, min(firsts, default=()))

    def may_ever_start(self, contender: Contender, gang: Bundle, site: Site) -> bool:
        """Return whether the hard rules would allow a gang in an otherwise empty cluster."""
        book, count = self._book, self._demand.waiting.get(contender, {}).get(gang, 0)
        if len(self._index.sites(contender, gang)) > 1:
            return True
        most = book.available_when_idle(book.leaf(contender.role))
        return not exceeds(_times(site.least, count), most)

    def _met(self, contender: Contender) -> Iterator[tuple[Site, int]]:
        """Yield the site and count of each need that a framework's holdings cover."""
        lacking = self._demand.lacking.get(contender, {})
        declared = self._demand.stated.get((contender.framework_id, contender.role), {})
        for bundle, count in declared.items():
            met = count - lacking.get(bundle, 0)
            if met > 0 and (site := self.site(contender, bundle)) is not None:
                yield site, met

    def _held(self, index: int) -> Iterator[_Want]:
        """Yield the holdings of a leaf, with the agents on which they could run instead."""
        for pair, held in self._book.holders[index].items():
            contender, left = self._roster.contender(*pair), held
            if stranded := self._stranded.get(pair):
                left = tuple(map(sub, held, stranded))
                yield _Want(pair, index, _NO_PART, stranded, stranded)
            if contender is None:
                yield _Want(pair, index, self._everywhere, left, left)
                continue
            met = sorted(self._met(contender), key=lambda each: each[0].agents.bit_count())
            for site, count in met:
                units = tuple(map(min, left, _times(site.price, count)))
                left = tuple(map(sub, left, units))
                yield _Want(pair, index, site.agents, units, units)
            if any(left):
                size = dict(self._demand.task_size(contender))
                if not size and self._view.held(*pair).get("gpus"):
                    size = {"gpus": MILLI}
                known = met[-1][0] if met else self.site(contender, Bundle(Resources(size)))
                yield _Want(pair, index, known.agents if known else self._everywhere, left, left)

    # --- Reducing --------------------------------------------------------------------------------

    def _parts(self) -> list[int]:
        """Return the sets of agents to which unmet demand is confined, smallest first."""
        unmet: dict[int, int] = {}
        for want in (each for wants in self._unmet.values() for each in wants):
            if want.agents != self._everywhere:
                unmet[want.agents] = unmet.get(want.agents, 0) + want.units[0]
        largest = sorted(unmet, key=unmet.__getitem__, reverse=True)[:_MAX_PARTS]
        return sorted(largest, key=int.bit_count)

    def _share_part(self, part: int, everything: list[_Want]) -> set[int]:
        """Reduce the wants within a part to its capacity. Return the leaves that this affects."""
        book, inside = self._book, [each for each in everything if each.agents | part == part]
        held = _sum(book.zero, (each.held for each in inside))
        capacity = tuple(map(max, self._index.size(part, book.zero), held))
        if not any(map(gt, _sum(book.zero, (each.units for each in inside)), capacity)):
            return set()
        by_leaf: dict[int, list[_Want]] = {}
        for want in inside:
            by_leaf.setdefault(want.leaf, []).append(want)
        totals = {i: _sum(book.zero, (w.units for w in wants)) for i, wants in by_leaf.items()}
        parts = book.divide_part(capacity, totals)
        reduced = {index for index in totals if parts[index] != totals[index]}
        for index in reduced:
            self._reduce(by_leaf[index], parts[index])
            if part != self._everywhere:
                self.confined.setdefault(index, part.bit_count())
        return reduced

    def _apply_role_limits(self, everything: list[_Want]) -> set[int]:
        """Reduce the wants of limited roles. Return the leaves that this affects."""
        by_role: dict[str, list[_Want]] = {}
        for want in everything:
            for role in ancestors(want.pair[1]):
                if (known := self._roster.roles.get(role)) is not None and known.policy.limit:
                    by_role.setdefault(role, []).append(want)
        reduced: set[int] = set()
        for role in sorted(by_role, key=len, reverse=True):
            wants = by_role[role]
            total = _sum(self._book.zero, (each.units for each in wants))
            allowed = tuple(map(min, total, self._within_limit(role, wants)))
            if allowed != total:
                self._reduce(wants, allowed)
                reduced.update(each.leaf for each in wants)
        return reduced

    def _within_limit(self, role: str, wants: list[_Want]) -> Vector:
        """Estimate the units that a role would hold at its limit."""
        book, used = self._book, self._view.held_under(role)
        left = {
            n: max(0, m - used.get(n, 0)) for n, m in self._roster.roles[role].policy.limit.items()
        }
        # One task of each kind gives the proportions of further demand.
        scalars: dict[str, int] = {}
        price = book.zero
        for pair in dict.fromkeys(each.pair for each in wants if each.units != each.held):
            if (contender := self._roster.contender(*pair)) is None:
                continue
            tasks: list[tuple[Mapping[str, int], Site]] = [
                (b.resources.scalars, site) for b, _, site in self.runnable(contender)
            ]
            if not tasks and (guessed := self.guessed_site(contender)) is not None:
                size = self._demand.task_size(contender) or book.meter.amounts(guessed.price)
                tasks = [(size, guessed)]
            for size, site in tasks:
                quantities.add(scalars, size)
                price = _sum(price, [site.price])
        times = min((left[n] / m for n, m in scalars.items() if m and n in left), default=math.inf)
        more = book.everything(price) if times == math.inf else [int(times * p) for p in price]
        return _sum(tuple(more), (each.held for each in wants))

    def _reduce(self, wants: list[_Want], amount: Vector) -> None:
        """Divide an amount among the frameworks of some wants. Holdings are kept first."""
        by_pair: dict[Pair, Vector] = {}
        for want in wants:
            by_pair[want.pair] = _sum(want.units, [by_pair.get(want.pair, self._book.zero)])
        left = split(amount, by_pair, self._roster)
        for want in wants:
            want.units = tuple(map(min, want.units, left[want.pair]))
            left[want.pair] = tuple(map(sub, left[want.pair], want.units))


def typical_task(book: Book) -> dict[str, int]:
    """Return one CPU and its proportion of the memory, in a plan that counts resources."""
    total = book.meter.amounts(book.capacity)
    cpus = min(MILLI, total["cpus"])
    found = {"cpus": cpus, "mem": total["mem"] * cpus // total["cpus"] if cpus else total["mem"]}
    return {name: milli for name, milli in found.items() if milli}


def _sum(start: Vector, more: Iterable[Vector]) -> Vector:
    for each in more:
        start = tuple(map(add, start, each))
    return start


def _times(units: Vector, count: int) -> Vector:
    return tuple([count * each for each in units])
