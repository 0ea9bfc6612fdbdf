"""Reclaim what a new plan or interval no longer allows a consumer with `rebalance` to hold.

A pass reclaims what other consumers want. This module handles the surplus that nobody claims: above
a lowered limit, or on units that their owner no longer lends.
"""

from __future__ import annotations

from collections.abc import Iterator

from master.allocator.plan import reasons
from master.allocator.plan.book import Book
from master.allocator.plan.state import PlanState
from master.allocator.plan.tree import Node
from master.allocator.quantities import dominant, subtract
from master.allocator.scheduler.notices import Notice
from master.allocator.scheduler.units import Unit, Units


def surplus(state: PlanState, units: Units, now_s: float) -> Iterator[Notice]:
    """Yield notices for the cheapest units that bring each such leaf within the hard rules."""
    for book in state.books.values():
        for leaf, forbidden in _forbidden(book).items():
            excess, reason = forbidden, reasons.rebalanced(book, leaf)
            for unit in _cheapest_first(book, leaf, units, now_s):
                if not any(excess.keys() & task.resources.scalars.keys() for task in unit.tasks):
                    continue
                for task in unit.tasks:
                    excess = subtract(excess, task.resources.scalars)
                    if not unit.is_leaving:
                        yield Notice(task, "", reason, leaf.settings.reclaim_grace)


def _forbidden(book: Book) -> dict[Node, dict[str, int]]:
    """Return what each leaf with `rebalance` holds above its target and against the hard rules.

    Leaves can break a branch's limit or a lender's limit together. So all of them are first cut
    to their targets, and then get their surplus back in order of rank while the rules allow it.
    """
    leaves = [leaf for leaf in book.tree.leaves if leaf.settings.rebalance]
    leaves.sort(key=lambda leaf: leaf.settings.rank)
    found: dict[Node, dict[str, int]] = {}
    for actual, target in zip(book.rooms, book.targets, strict=True):
        room = actual.copy()
        above = {leaf: room.held[leaf.index] - target.total[leaf.index] for leaf in leaves}
        above = {leaf: milli for leaf, milli in above.items() if milli > 0}
        for leaf, milli in above.items():
            room.change(leaf, -milli)
        for leaf, milli in above.items():
            allowed = min(milli, room.available(leaf))
            room.change(leaf, allowed)
            if allowed < milli:
                found.setdefault(leaf, {})[room.column.name] = milli - allowed
    return found


def _cheapest_first(book: Book, leaf: Node, units: Units, now_s: float) -> list[Unit]:
    """Return a leaf's units in a group, those that lose the least work first."""

    def cost(unit: Unit) -> tuple[bool, bool, float]:
        size = sum(dominant(task.resources.scalars, book.total) for task in unit.tasks)
        return not unit.is_leaving, bool(unit.first.unit.service), size * (now_s - unit.since_s)

    found: dict[Unit, None] = {}
    for agent_id, holdings in book.holdings.items():
        if any(book.leaf(role) is leaf for _, role in holdings):
            found.update((u, None) for u in units.on(agent_id) if book.leaf(u.first.role) is leaf)
    return sorted(found, key=cost)
