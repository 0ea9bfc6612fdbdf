"""The rules for holds for large work under a plan: targets take the place of fair shares."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from itertools import compress
from operator import add, gt, sub

from master.allocator.plan.book import BORROW, OWN, Book, fitting
from master.allocator.plan.floors import Floor, Floors
from master.allocator.plan.groups import Vector
from master.allocator.plan.sites import Site
from master.allocator.plan.state import PlanState
from master.allocator.revocation import quantities
from master.allocator.revocation.large_work import Policy
from master.allocator.revocation.needs import Bundle, allocated
from master.allocator.roles import Contender


class PlanPolicy:
    """A `large_work.Policy` that follows the order of offers, the targets and the hard rules.

    `base` has the role limits and the order within a leaf. If not `reclaims`, nothing is owed.
    `claims` are the groups and frameworks for which something may be reclaimed.
    """

    def __init__(
        self,
        state: PlanState,
        base: Policy,
        claims: Collection[tuple[str, Contender]],
        *,
        reclaims: bool,
    ) -> None:
        self._claims = claims
        self._state = state
        self._base = base
        self._reclaims = reclaims
        self._books = [book for name, book in state.books.items() if name in state.surveys]
        self._floors = {n: Floors(state.books[n], each) for n, each in state.surveys.items()}

    def compare(self, one: Contender, other: Contender) -> int:
        if self._state.plan.leaf_of(one.role) == self._state.plan.leaf_of(other.role):
            return self._base.compare(one, other)
        mine, theirs = self._position(one), self._position(other)
        return (mine > theirs) - (mine < theirs)

    def outranks(self, one: Contender, other: Contender) -> bool:
        # Declared needs pass by `owed`. An owner without them must not wait for a non-owner.
        if (one.framework_id, one.role) in self._state.demand.stated:
            return False
        return self._position(one)[0] == OWN != self._position(other)[0]

    def _position(self, contender: Contender) -> tuple[int, int, float]:
        keys = [book.key(book.leaf(contender.role).index)[:3] for book in self._books]
        waiting = self._state.demand.waiting.get(contender, ())
        if any(bundle.gang and self._within_share(contender, bundle) for bundle in waiting):
            # The offers that a gang collects do not bring it to its target.
            keys.append((BORROW, 1, 0.0))
        return min(keys, default=(OWN, 0, 0.0))

    def allows(self, contender: Contender, bundle: Bundle, count: int) -> bool:
        total = 0
        for book, site, used in self._sites(contender, bundle):
            most = book.available_when_idle(book.leaf(contender.role))
            total += fitting(tuple(map(sub, most, used)), site.least, site.room)
        return total >= count and self._base.allows(contender, bundle, count)

    def excluded(self, contender: Contender, bundle: Bundle) -> Collection[str]:
        return {
            agent_id
            for book, site, _ in self._sites(contender, bundle)
            if not fitting(book.available_when_idle(book.leaf(contender.role)), site.least, 1)
            for agent_id in book.accounts
        }

    def is_entitled(self, contender: Contender, bundle: Bundle, count: int) -> bool:
        return self._within_share(contender, bundle) >= count

    def fits_beside_others(self, contender: Contender, bundle: Bundle, count: int) -> bool:
        if not self._reclaims:
            return True
        total = 0
        for book, site, used in self._sites(contender, bundle):
            # What other leaves only run will end. What they keep waiting for will replace it.
            own = book.leaf(contender.role).index
            wants = zip(*(each.want for each in book.targets), strict=True)
            held = zip(*(room.held for room in book.rooms), strict=True)
            waits = [any(map(gt, want, has)) for want, has in zip(wants, held, strict=True)]
            waits[own] = True
            spare = (
                capacity - sum(compress(each.total, waits)) - sum(each.kept)
                for capacity, each in zip(book.capacity, book.targets, strict=True)
            )
            left = map(sub, map(add, spare, self._share(book, contender)), used)
            total += fitting(tuple(left), site.least, site.room)
        return total >= count

    def owed(self, contender: Contender, waiting: Mapping[Bundle, int]) -> quantities.Quantities:
        found: dict[str, int] = {}
        for bundle, count in waiting.items() if self._reclaims else ():
            within = min(count, self._within_share(contender, bundle))
            if not (within or found) and self._state.covers(contender, bundle, 1):
                # It is within the leaf's target, though not within the framework's part of it.
                within = 1
            if within >= (count if bundle.gang else 1):
                quantities.add(found, bundle.resources.scalars, within)
        return found

    def replaceable(
        self, contender: Contender, waiting: Mapping[Bundle, int]
    ) -> quantities.Quantities:
        found, pair = self.owed(contender, waiting), (contender.framework_id, contender.role)
        for bundle in waiting if self._reclaims and not found else ():
            for book, site, used in self._sites(contender, bundle):
                # Its leaf is above its target, but only a sibling would take the resources.
                group, leaf = book.group.name, book.leaf(contender.role)
                claims = (one for name, one in self._claims if name == group)
                if book.has_siblings(pair) and all(book.leaf(one.role) is leaf for one in claims):
                    share = self._floors[group].of_sibling(book, pair, Floor("target"))
                    count = fitting(tuple(map(sub, share, used)), site.least, waiting[bundle])
                    found = quantities.repeated(bundle.resources, count).scalars or found
        return found

    def _within_share(self, contender: Contender, bundle: Bundle) -> int:
        """Return how many more bundles are within a framework's part of its leaf's targets."""
        return sum(
            fitting(tuple(map(sub, self._share(book, contender), used)), site.least, site.room)
            for book, site, used in self._sites(contender, bundle)
        )

    def _share(self, book: Book, contender: Contender) -> Vector:
        return self._floors[book.group.name].of_target((contender.framework_id, contender.role))

    def _sites(self, contender: Contender, bundle: Bundle) -> Iterator[tuple[Book, Site, Vector]]:
        """Yield where a bundle can run, and the units that the framework's tasks use there."""
        state, pair = self._state, (contender.framework_id, contender.role)
        held, used = state.view.held(*pair), allocated(state.view, contender)
        # A gang may be collecting offers, which do not count.
        part = 1.0 if used is held else quantities.dominant(used, held)
        for name, site in state.sources.site_index.sites(contender, bundle).items():
            if name in state.surveys:
                book = state.books[name]
                yield book, site, tuple([int(part * each) for each in book.held_by(pair)])
