"""Build the messages that explain a consumer's target and reclaims."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from master.allocator.plan.book import Book
from master.allocator.plan.model import Plan
from master.allocator.plan.tree import Node
from master.allocator.quantities import Quantities
from master.allocator.roles import Contender
from mesos_py.resources.vector import MILLI, milli_text


def units_text(plan: Plan, units: Iterable[int]) -> str:
    """Format an amount of a plan as "32" for slots, or as "cpus:4;mem:1024"."""
    if plan.rules.units == "slots":
        return str(next(iter(units)))
    pairs = zip(plan.dimensions, units, strict=True)
    return ";".join(f"{name}:{milli_text(each)}" for name, each in pairs if each) or "0"


def amount_text(book: Book, amounts: Quantities) -> str:
    """Format an amount of a group's resources in the units of its plan."""
    vector = [amounts.get(name, 0) for name in book.names]
    if book.in_slots:
        return milli_text(round(book.shown(vector)["slots"] * MILLI))
    return units_text(book.tree.plan, vector)


def framework_text(contender: Contender) -> str:
    """Name a framework in the form that is masked for other tenants."""
    return f"framework {contender.name!r} ({contender.framework_id})"


def reclaimed(book: Book, beneficiary: Contender, victim_role: str) -> str:
    """Build the reason that a victim's framework is given."""
    claimant, victim = book.leaf(beneficiary.role), book.leaf(victim_role)
    owned = amount_text(
        book, {column.name: column.owned[claimant.index] for column in book.columns}
    )
    if victim is claimant:
        return (
            f"reclaimed for {framework_text(beneficiary)}, which has less than its share of "
            f"consumer {victim.path}"
        )
    return (
        f"reclaimed for {claimant.path} (owns {owned}, {position(book, claimant)}) "
        f"from {victim.path} ({position(book, victim)})"
    )


def rebalanced(book: Book, victim: Node) -> str:
    """Build the reason for a reclaim after a change of plan or interval."""
    name = book.tree.plan.name
    return f"reclaimed to rebalance plan {name!r}: {victim.path} ({position(book, victim)})"


def position(book: Book, leaf: Node) -> str:
    """Describe what a leaf holds and should hold."""
    held, target = book.held(leaf), book.usable_target(leaf)
    return f"holds {amount_text(book, held)}, target {amount_text(book, target)}"


def why_no_room(book: Book, leaf: Node, wanted: Quantities) -> str:
    """Name the hard rule that keeps a leaf from taking `wanted` or, if that is empty, anything."""
    available = book.available(leaf)
    wanted = wanted or {name: 1 for name in available if name != "gpus"}
    short = [name for name, milli in available.items() if milli < wanted.get(name, 0)]
    dimension = book.names.index(short[0]) if short else 0
    room, more = book.rooms[dimension], available[book.names[dimension]]
    found = _limit_reached(book, leaf, dimension, room.held, more)
    if found is not None:
        return found
    if more:
        return f"the pools and lenders have only {_amount(book, dimension, more)} more for it"
    borrowed = room.held[leaf.index] - room.column.owned[leaf.index]
    loans = _why_no_loan(book, leaf, dimension, borrowed)
    return f"the pools are in use, the free units belong to other owners, and {loans}"


def why_not_more(book: Book, leaf: Node) -> str | None:
    """Name the first step that keeps a leaf's target below its demand, if any."""
    index = leaf.index
    short = [d for d, each in enumerate(book.targets) if each.want[index] > each.total[index]]
    for dimension in short:
        target = book.targets[dimension]
        if found := _limit_reached(book, leaf, dimension, target.total, 0):
            return found
    if not short:
        return None
    # The contested resource is the one of which the least is left.
    dimension = max(
        short, key=lambda d: sum(book.targets[d].total) / (book.columns[d].capacity or 1)
    )
    target, column = book.targets[dimension], book.columns[dimension]
    if target.own[index] < min(target.want[index], column.owned[index]):
        own = _amount(book, dimension, target.own[index])
        return (
            f"the group has only {_amount(book, dimension, column.capacity)}, less than its "
            f"consumers own, and rank {leaf.settings.rank} gets {own}"
        )
    pools = f"its part of the pools is {_amount(book, dimension, target.share[index])}"
    for node in (leaf, *leaf.capped):
        if sum(target.share[node.index : node.end]) >= column.share_limit[node.index]:
            limit = _amount(book, dimension, column.share_limit[node.index])
            pools = f"{_subject(leaf, node)} has reached its share_limit of {limit}"
    return f"{pools}, and {_why_no_loan(book, leaf, dimension, target.borrow[index])}"


def _limit_reached(
    book: Book, leaf: Node, dimension: int, amounts: Sequence[int], more: int
) -> str | None:
    column, kept = book.columns[dimension], book.targets[dimension].kept
    for node in (leaf, *leaf.capped):
        span = slice(node.index, node.end)
        idle = sum(kept[span]) - kept[leaf.index]
        if sum(amounts[span]) + idle + more >= column.limit[node.index]:
            verb = "is limited to" if more else "has reached its limit of"
            limit = _amount(book, dimension, column.limit[node.index])
            return f"{_subject(leaf, node)} {verb} {limit}"
    return None


def _why_no_loan(book: Book, leaf: Node, dimension: int, borrowed: int) -> str:
    column, target = book.columns[dimension], book.targets[dimension]
    if not leaf.settings.borrow:
        return "it does not borrow"
    if not book.tree.lenders:
        return "no consumer lends"
    if not leaf.lenders:
        return "no lender accepts it (lend_to, lend_max_grace, borrow_from)"
    if borrowed >= column.borrow[leaf.index]:
        limit = _amount(book, dimension, column.borrow[leaf.index])
        return f"it has reached its borrow_limit of {limit}"
    for lender in book.tree.lenders:
        if leaf.lenders >> lender.index & 1 and target.kept[lender.index]:
            limit = _amount(book, dimension, column.lend[lender.index])
            return f"{lender.path} lends at most {limit} (lend_limit)"
    return "the lenders have nothing more that is idle"


def _subject(leaf: Node, node: Node) -> str:
    return "it" if node is leaf else node.path


def _amount(book: Book, dimension: int, units: int) -> str:
    name = book.names[dimension]
    amount = milli_text(round(book.in_units(name, units) * MILLI))
    if book.in_slots:
        return "1 slot" if amount == "1" else f"{amount} slots"
    return f"{amount} {name}"
