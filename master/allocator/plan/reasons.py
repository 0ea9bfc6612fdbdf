"""Build the messages that explain a consumer's target and reclaims."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from master.allocator.plan.book import Book
from master.allocator.plan.model import UNPLANNED, Plan
from master.allocator.plan.tree import Node
from master.allocator.quantities import Quantities, subtract
from master.allocator.roles import Contender
from mesos_py.model.messages import Message, consumer_name, framework_name, role_name
from mesos_py.resources.vector import MILLI, milli_text
from mesos_py.resources.wording import amount_in_words, scalars_in_words


def units_text(plan: Plan, units: Iterable[int]) -> str:
    """Format a resource quantity in the plan's units: "32" (slots) or "cpus:4;mem:1024"."""
    if plan.rules.units == "slots":
        return str(next(iter(units)))
    pairs = zip(plan.dimensions, units, strict=True)
    return ";".join(f"{name}:{milli_text(each)}" for name, each in pairs if each) or "0"


def place(book: Book) -> str:
    """Describe the agents that `book` covers, and name their owner."""
    group = f"in group {book.group.name!r}"
    return "on the hosts of " + _owner(book) + f" {group}" if book.owner else group


def prefers(book: Book, other: Book, leaf: Node) -> str:
    """Explain that a consumer gets no offer from `book`, because it prefers `other`'s agents."""
    if other.tier(leaf) == book.tier(leaf):
        return f"prefers group {other.group.name!r}, which has room"
    if other.is_home(leaf):
        return "first uses the hosts of " + _owner(other) + ", which have room"
    return "uses the hosts of " + _owner(book) + " last, and other agents have room"


def _owner(book: Book) -> Message:
    return role_name(book.owner.removesuffix("/."))


def reclaimed(book: Book, beneficiary: Contender, victim_role: str) -> str:
    """Build the reason that a victim's framework is given."""
    claimant, victim = book.leaf(beneficiary.role), book.leaf(victim_role)
    if victim is claimant:
        return Message(
            "reclaimed for ",
            framework_name(beneficiary.name, beneficiary.framework_id),
            f", which has less than its share of consumer {victim.path}",
        )
    owned = _in_words(book, {column.name: column.owned[claimant.index] for column in book.columns})
    if book.owner == claimant.path:
        owned = "this host"
    return Message(
        "reclaimed for ",
        _consumer(claimant),
        f", which owns {owned} and uses {_in_words(book, book.held(claimant))}; ",
        _excess(book, victim),
    )


def rebalanced(book: Book, victim: Node) -> str:
    """Build the reason for a reclaim after a change of plan or interval."""
    return Message(
        f"reclaimed after a change of plan {book.tree.plan.name!r}: ", _excess(book, victim)
    )


def _excess(book: Book, victim: Node) -> str:
    held, target = _in_words(book, book.held(victim)), _in_words(book, book.usable_target(victim))
    return Message(_consumer(victim), f" uses {held}, but its share is {target}")


def _consumer(leaf: Node) -> str:
    is_planned = leaf.path != UNPLANNED
    return role_name(leaf.path.removesuffix("/.")) if is_planned else "the work outside the plan"


def _in_words(book: Book, amounts: Quantities) -> str:
    if book.in_slots:
        vector = [amounts.get(name, 0) for name in book.names]
        return _slots(milli_text(round(book.shown(vector)["slots"] * MILLI)))
    present = {name: amounts[name] for name in book.names if amounts.get(name)}
    return scalars_in_words(present) or "nothing"


def _slots(count: str) -> str:
    return "1 slot" if count == "1" else f"{count} slots"


def position(book: Book, leaf: Node) -> str:
    """Describe what a leaf holds and should hold."""
    held, target = _in_words(book, book.held(leaf)), _in_words(book, book.usable_target(leaf))
    return f"uses {held}, and is entitled to {target}"


def shortfall(book: Book, leaf: Node) -> str:
    """Describe how far a leaf is below its target."""
    lacking = subtract(book.usable_target(leaf), book.held(leaf))
    return f"it has yet to get {_in_words(book, lacking)}"


def why_no_room(book: Book, leaf: Node, wanted: Quantities) -> str:
    """Name the limit or ownership rule that keeps a leaf consumer from taking `wanted`.

    If `wanted` is empty, explain why the consumer can take nothing at all.
    """
    available = book.available(leaf)
    wanted = wanted or {name: 1 for name in available if name != "gpus"}
    short = [name for name, milli in available.items() if milli < wanted.get(name, 0)]
    dimension = book.names.index(short[0]) if short else 0
    room, more = book.rooms[dimension], available[book.names[dimension]]
    found = _limit_reached(book, leaf, dimension, room.held, more)
    if found is not None:
        return found
    is_guest = not (more or book.is_home(leaf))
    if is_guest and (why := _why_not_lent(book, leaf, dimension, room.held[leaf.index])):
        return Message(_owner(book), " owns the host, and ", why)
    if more:
        return f"it can share or borrow only another {_amount(book, dimension, more)}"
    borrowed = room.held[leaf.index] - room.column.owned[leaf.index]
    loans = _why_no_loan(book, leaf, dimension, borrowed)
    return Message(
        "the shared resources are in use, the free ones belong to other owners, and ", loans
    )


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
    if book.owner == leaf.path:
        return "it has all of its hosts"
    if why := _why_not_lent(book, leaf, dimension, target.borrow[index]):
        return Message(_owner(book), " owns these hosts, and ", why)
    pools = f"it gets {_amount(book, dimension, target.share[index])} of the shared resources"
    for node in (leaf, *leaf.capped):
        if sum(target.share[node.index : node.end]) >= column.share_limit[node.index]:
            limit = _amount(book, dimension, column.share_limit[node.index])
            pools = f"{_subject(leaf, node)} has reached its share_limit of {limit}"
    return Message(pools, ", and ", _why_no_loan(book, leaf, dimension, target.borrow[index]))


def _limit_reached(
    book: Book, leaf: Node, dimension: int, amounts: Sequence[int], more: int
) -> str | None:
    column, kept = book.columns[dimension], book.targets[dimension].kept
    for node in (leaf, *leaf.capped):
        span = slice(node.index, node.end)
        idle = sum(kept[span]) - kept[leaf.index]
        key, value, left = book.tightest_limit(column, node)
        if sum(amounts[span]) + idle + more >= left:
            verb = "is limited to" if more else f"has reached its {key} of"
            text = f"{_subject(leaf, node)} {verb} {_amount(book, dimension, value)}"
            if left < value:
                text += f", of which {_amount(book, dimension, value - left)} on other hosts"
            return text
    return None


def _why_not_lent(book: Book, leaf: Node, dimension: int, borrowed: int) -> str:
    """Explain why a leaf consumer cannot borrow more of another leaf consumer's hosts.

    Returns "" if no leaf consumer owns the hosts of `book`.
    """
    if book.tree.owner is None or book.tree.owner.children:
        return ""
    if not book.tree.lenders:
        return "does not lend"
    return _why_no_loan(book, leaf, dimension, borrowed)


def _why_no_loan(book: Book, leaf: Node, dimension: int, borrowed: int) -> str:
    column, target = book.columns[dimension], book.targets[dimension]
    if not leaf.settings.borrow:
        return "its role is not in the plan" if leaf.path == UNPLANNED else "it does not borrow"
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
            return consumer_name(lender.path) + f" lends at most {limit} (lend_limit)"
    return "the lenders have nothing more that is idle"


def _subject(leaf: Node, node: Node) -> str:
    return "it" if node is leaf else node.path


def _amount(book: Book, dimension: int, units: int) -> str:
    name = book.names[dimension]
    milli = round(book.in_units(name, units) * MILLI)
    return _slots(milli_text(milli)) if book.in_slots else amount_in_words(name, milli)
