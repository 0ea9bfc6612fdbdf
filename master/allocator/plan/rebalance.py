"""Reclaim resources that a consumer may no longer hold after the plan or its interval changes.

This applies only to consumers with the `rebalance` setting. A scheduling pass reclaims only
resources that another consumer wants. This module reclaims the remaining excess: usage above a
lowered limit, and borrowed resources that their owner no longer lends. Tasks within an advance
reservation are exempt.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from master.allocator.plan import advance_reservations, reasons
from master.allocator.plan.book import Book
from master.allocator.plan.state import PlanState
from master.allocator.plan.tree import Node
from master.allocator.quantities import Quantities, dominant, subtract
from master.allocator.scheduler.notices import Notice
from master.allocator.scheduler.units import Unit, Units


def surplus(state: PlanState, units: Units, now_s: float) -> Iterator[Notice]:
    """Yield preemption notices for the excess tasks of `rebalance` consumers, cheapest first."""
    # Track the victims in a copy of the state. A limit applies to a whole group, so a victim in one
    # `Book` also reduces its consumer's excess in the group's other books.
    remaining, taken = state.copy(), set[Unit]()
    for book in remaining.books.values():
        for agent in (each for each in remaining.agents_in(book) if each.windows):
            for unit in advance_reservations.units_within(agent, units, now_s):
                _discount(remaining, unit, taken)
    for book, leaf, excess in _excesses(remaining):
        reason = reasons.rebalanced(state.books[book.name], leaf)
        running = (each for each in _cheapest_first(book, leaf, units, now_s) if each not in taken)
        for unit in _covering(running, excess):
            _discount(remaining, unit, taken)
            for task in () if unit.is_leaving else unit.tasks:
                yield Notice(task, "", reason, leaf.settings.reclaim_grace)


def _excesses(state: PlanState) -> Iterator[tuple[Book, Node, Quantities]]:
    """Yield each leaf consumer's excess usage, on borrowed hosts first and its own hosts last."""
    for sign in (1, 0, -1) if state.plan.host_owners else (0,):
        for book in (each for each in state.books.values() if each.sizes):
            for leaf, excess in _forbidden(book).items():
                if max(book.tier(leaf), -1) == sign:
                    yield book, leaf, excess


def _discount(state: PlanState, unit: Unit, taken: set[Unit]) -> None:
    """Deduct a task or gang from the usage in `state` once, and record it in `taken`."""
    for task in () if unit in taken else unit.tasks:
        if (book := state.book_of(task.agent_id)) is not None:
            book.charge(task.agent_id, (task.framework_id, task.role), task.resources.scalars, -1)
    taken.add(unit)


def _covering(units: Iterable[Unit], excess: Quantities) -> Iterator[Unit]:
    """Yield tasks and gangs from `units`, in order, until their resources cover `excess`."""
    for unit in units:
        if any(excess.keys() & task.resources.scalars.keys() for task in unit.tasks):
            yield unit
            for task in unit.tasks:
                excess = subtract(excess, task.resources.scalars)


def _forbidden(book: Book) -> dict[Node, dict[str, int]]:
    """Return each `rebalance` consumer's usage that exceeds its target and that the plan forbids.

    Several consumers can jointly exceed a parent's or a lender's limit, so they cannot be checked
    one by one. All are first reduced to their targets. Each then gets its surplus back, in rank
    order, as far as the limits allow.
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
            allowed = min(milli, room.available(leaf, book.limits(room.column, leaf)))
            room.change(leaf, allowed)
            if allowed < milli:
                found.setdefault(leaf, {})[room.column.name] = milli - allowed
    return found


def _cheapest_first(book: Book, leaf: Node, units: Units, now_s: float) -> list[Unit]:
    """Return a consumer's tasks and gangs in `book`, those that are cheapest to preempt first."""

    def cost(unit: Unit) -> tuple[bool, bool, float]:
        size = sum(dominant(task.resources.scalars, book.total) for task in unit.tasks)
        return not unit.is_leaving, bool(unit.first.unit.service), size * (now_s - unit.since_s)

    found: dict[Unit, None] = {}
    for agent_id, holdings in book.holdings.items():
        if any(book.leaf(role) is leaf for _, role in holdings):
            found.update((u, None) for u in units.on(agent_id) if book.leaf(u.first.role) is leaf)
    return sorted(found, key=cost)
