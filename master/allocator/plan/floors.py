"""Decide what may be reclaimed for a framework, and how far its victims may fall.

A claim tries its floors in order, from the mildest. None lets a victim claim the units back: a
claimant stays within its target, and victims come only from above a target, or from above a fair
share for a claimant within its own.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from operator import add, gt, sub
from typing import Final, Literal, NamedTuple

from master.allocator.plan.book import IDLE_OWNER, OWN, Book, Pair, exceeds
from master.allocator.plan.groups import Vector
from master.allocator.plan.survey import Survey
from master.allocator.plan.tree import Node
from master.allocator.roles import Contender

# Shares are rounded, so a task may exceed one by this part of its size.
_TOLERANCE: Final = 200


class Floor(NamedTuple):
    """The rule for the victims of one search.

    Attributes:
        level: What a victim keeps: its target, its fair share, or what it owns. "first" is the
            target, but never nothing.
        crosses: Whether a victim above that level may lose a task that takes it below.
        siblings: Whether the victims are frameworks in the claimant's own leaf.
        for_owner: Whether the claim is within the claimant's ownership.
    """

    level: Literal["target", "first", "fair", "own"]
    crosses: bool = False
    siblings: bool = False
    for_owner: bool = False


class Terms(NamedTuple):
    """What the plan's rules and the claim's age allow.

    Attributes:
        may_share: Whether units beyond the ownership may be reclaimed from other leaves.
        from_siblings: Whether units may be reclaimed from frameworks in the same leaf.
        last_resort: Whether the claim has waited long enough for the harsher floors.
    """

    may_share: bool
    from_siblings: bool
    last_resort: bool


class Floors:
    """The entitlements in one group. `book` must not change while this is in use."""

    def __init__(self, book: Book, survey: Survey) -> None:
        self._book = book
        self._survey = survey
        self._shares: dict[tuple[int, Vector, bool], dict[Pair, Vector]] = {}

    def options(self, model: Book, pair: Pair, price: Vector, terms: Terms) -> Iterator[Floor]:
        """Yield the floors for one more bundle, given the holdings in `model`."""
        book, leaf = self._book, self._book.leaf(pair[1])
        price = rounded_down(model, leaf, price)
        after = tuple(map(add, model.held(leaf), price))
        within = model.key(leaf.index)[0] < IDLE_OWNER and not exceeds(price, model.deficit(leaf))
        owns = within and _is_owned(model, leaf, price)
        shares = within and terms.may_share
        # A rounded-up target justifies revocation only for a first task.
        is_exact = owns or (shares and self._is_within_exact(leaf, price, after))
        siblings = terms.from_siblings and self._survey.is_stated(pair) and book.has_siblings(pair)
        siblings = siblings and self.is_within_share(model, pair, price)
        if is_exact:
            yield Floor("target", for_owner=owns)
        elif shares and not any(model.held(leaf)):
            yield Floor("first")
        if owns:
            yield Floor("own", for_owner=True)
        if siblings:
            yield Floor("target", siblings=True)
        if not terms.last_resort:
            return
        if is_exact:
            yield Floor("target", crosses=True, for_owner=owns)
        if owns:
            yield Floor("own", crosses=True, for_owner=True)
        elif is_exact and _fits(price, after, book.fair_share(leaf)):
            yield from (Floor("fair"), Floor("fair", crosses=True))
        if siblings:
            yield Floor("target", crosses=True, siblings=True)
            fair = self._share(pair, self._supply(model, leaf), fair=True)
            if _fits(price, tuple(map(add, model.held_by(pair), price)), fair):
                yield from (Floor("fair", crosses, siblings=True) for crosses in (False, True))

    def has_any(self, contender: Contender, prices: Iterable[Vector], terms: Terms) -> bool:
        """Return whether anything may be reclaimed for a bundle with one of these prices."""
        pair = contender.framework_id, contender.role
        return any(next(self.options(self._book, pair, each, terms), None) for each in prices)

    def is_within_share(self, model: Book, pair: Pair, price: Vector) -> bool:
        """Return whether one more bundle is within a framework's share of its leaf."""
        leaf = self._book.leaf(pair[1])
        price = rounded_down(model, leaf, price)
        after = tuple(map(add, model.held_by(pair), price))
        return _fits(price, after, self._share(pair, self._supply(model, leaf)))

    def of_leaf(self, leaf: Node, floor: Floor) -> Vector:
        """Return what a leaf other than the claimant's keeps."""
        book = self._book
        if floor.level == "own":
            return book.owned_target(leaf)
        if floor.level == "fair" and not floor.siblings:
            return tuple(map(min, book.target(leaf), book.fair_share(leaf)))
        if floor.level == "first":
            return tuple([max(1, each) for each in book.target(leaf)])
        if floor.crosses:
            return tuple(map(max, book.target(leaf), book.exact_target(leaf)))
        return book.target(leaf)

    def of_member(self, pair: Pair, floor: Floor) -> Vector:
        """Return a framework's part of what its leaf keeps."""
        leaf = self._book.leaf(pair[1])
        if floor.for_owner and floor.level == "own":
            return self._book.zero
        return self._share(pair, self.of_leaf(leaf, floor))

    def of_target(self, pair: Pair) -> Vector:
        """Return a framework's part of its leaf's target."""
        return self._share(pair, self._book.target(self._book.leaf(pair[1])))

    def of_sibling(self, model: Book, pair: Pair, floor: Floor) -> Vector:
        """Return what a framework in the claimant's leaf keeps."""
        supply = self._supply(model, self._book.leaf(pair[1]))
        share = self._share(pair, supply)
        if floor.level == "fair":
            return tuple(map(min, share, self._share(pair, supply, fair=True)))
        return share

    def _is_within_exact(self, leaf: Node, price: Vector, after: Vector) -> bool:
        book = self._book
        # Rounding moves a target by less than one grain per level of the tree.
        margin = book.grain * (leaf.path.count("/") + 2)
        if book.grain == 1 or after[0] + margin <= book.target(leaf)[0]:
            return True
        return _fits(price, after, book.exact_target(leaf))

    def _supply(self, model: Book, leaf: Node) -> Vector:
        """Return what a leaf's frameworks can expect to hold together."""
        reachable = map(add, model.held(leaf), model.available(leaf))
        return tuple(map(max, self._book.target(leaf), reachable))

    def _share(self, pair: Pair, amount: Vector, *, fair: bool = False) -> Vector:
        leaf = self._book.leaf(pair[1])
        key = leaf.index, amount, fair
        if key not in self._shares:
            self._shares[key] = self._survey.shares(leaf, amount, fair=fair)
        return self._shares[key].get(pair, self._book.zero)


def is_above(held: Vector, floor: Vector) -> list[bool]:
    """Return the dimensions in which holdings exceed a floor by more than rounding."""
    return [
        units - units // (10 * _TOLERANCE) > kept for units, kept in zip(held, floor, strict=True)
    ]


def rounded_down(model: Book, leaf: Node, price: Vector) -> Vector:
    """Drop the resources that are free for a leaf from a price, and allow for rounding."""
    short = list(map(gt, price, model.available(leaf))) if len(price) > 1 else [True]
    return tuple(
        [
            units - units // _TOLERANCE if is_short or not any(short) else 0
            for units, is_short in zip(price, short, strict=True)
        ]
    )


def _fits(price: Vector, after: Vector, limit: Vector) -> bool:
    return not any(
        units and over > 0 for units, over in zip(price, map(sub, after, limit), strict=True)
    )


def _is_owned(model: Book, leaf: Node, price: Vector) -> bool:
    """Return whether a bundle stays within the leaf's ownership of the resources it owns."""
    return model.key(leaf.index)[0] == OWN and all(
        room.held[leaf.index] + units <= target.own[leaf.index]
        for room, target, units in zip(model.rooms, model.targets, price, strict=True)
        if units and room.column.owned[leaf.index]
    )
