"""Apply a consumer's limits across the books of one group.

Each owner's hosts have a book of their own, but a limit must not start again in each book. `limit`
counts what is held in all books of the group. `borrow_limit` and `share_limit` count what is held
on all owned hosts together.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple, TypeAlias

from master.allocator.plan.room import Room
from master.allocator.plan.tree import UNLIMITED, Column, Node

# For each other book of a group, the owner of its hosts and its accounts of one resource.
Others: TypeAlias = Sequence[tuple[Node | None, Room]]


class Limit(NamedTuple):
    """A limit on one resource: the setting's name, its value, and the part left for this book."""

    key: str
    value: int
    left: int


def overall(column: Column, node: Node, others: Others) -> Limit:
    """Return what a consumer's `limit` allows it to hold in one book of a group."""
    used = ((room.column.limit[node.index], _counted(each, room, node)) for each, room in others)
    return _limit("limit", column.limit[node.index], used)


def tightest(column: Column, node: Node, others: Others, owner: Node | None) -> Limit:
    """Return a consumer's most restrictive limit in the book of `owner`'s hosts."""
    index, found = node.index, overall(column, node, others)
    if owner is None:
        return found
    # Resources held on a branch's hosts count as shared. Resources held on another leaf's hosts
    # count as borrowed.
    alike = [
        room
        for each, room in others
        if each is not None and bool(each.children) == bool(owner.children)
    ]
    if owner.children and node.settings.share_limit is not None:
        used = ((room.column.share_limit[index], room.used(node)) for room in alike)
        other = _limit("share_limit", column.share_limit[index], used)
    elif node.lenders and node is not owner:
        alike = [room for room in alike if not room.column.owned[index]]
        used = ((room.column.borrow[index], room.used(node)) for room in alike)
        other = _limit("borrow_limit", column.borrow[index], used)
    else:
        return found
    return other if other.left < min(found.left, other.value) else found


def _counted(owner: Node | None, room: Room, node: Node) -> int:
    """Return what one book counts against a consumer's `limit`."""
    if owner is not None and not owner.children and node.index < owner.index < node.end:
        # Count a leaf's own hosts in full, even while idle. Otherwise its siblings could use up the
        # branch's limit, and the leaf could not reclaim its hosts.
        return room.column.capacity
    return room.used(node)


def _limit(key: str, value: int, used: Iterable[tuple[int, int]]) -> Limit:
    """Subtract what other books use. Each pair is the limit in such a book and the amount used.

    Slots can be larger in one book than in another, so amounts count as fractions of the limit.
    """
    if value >= UNLIMITED:
        return Limit(key, value, value)
    taken = sum(amount * value // limit for limit, amount in used if limit)
    return Limit(key, value, max(0, value - taken))
