"""Apply a consumer's limits across all agents of one resource group.

Each owner's hosts are tracked in a separate `Book`, but a consumer must not get its full limit once
per book. `limit` applies to the usage in all books of the group together. `borrow_limit` and
`share_limit` apply to the usage on all owned hosts together.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from master.allocator.plan.room import Room
from master.allocator.plan.tree import UNLIMITED, Column, Node

# The accounting for one resource in the rest of a group: a (host owner, `Room`) pair for each other
# `Book`. The owner is None for unowned agents.
type Others = Sequence[tuple[Node | None, Room]]


class Limit(NamedTuple):
    """A consumer's limit on one resource.

    Attributes:
        key: The name of the plan setting, such as "borrow_limit".
        value: The configured limit.
        left: The limit minus the consumer's usage in the group's other `Book` objects.
    """

    key: str
    value: int
    left: int


def overall(column: Column, node: Node, others: Others) -> Limit:
    """Return a consumer's `limit` setting, reduced by its usage elsewhere in the group."""
    used = ((room.column.limit[node.index], _counted(each, room, node)) for each, room in others)
    return _limit("limit", column.limit[node.index], used)


def tightest(column: Column, node: Node, others: Others, owner: Node | None) -> Limit:
    """Return a consumer's most restrictive limit on the hosts that `owner` owns."""
    index, found = node.index, overall(column, node, others)
    if owner is None:
        return found
    # The limit depends on who owns the hosts: `share_limit` applies if the owner has children, and
    # `borrow_limit` if it has none. Select the other hosts that fall under the same limit.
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
    """Return the usage in one `Book` that counts against a consumer's `limit`."""
    if owner is not None and not owner.children and node.index < owner.index < node.end:
        # The hosts belong to a leaf consumer below `node`. Count them in full even while idle.
        # Otherwise the leaf's siblings could use up `node`'s limit, and the leaf could not reclaim
        # its hosts.
        return room.column.capacity
    return room.used(node)


def _limit(key: str, value: int, used: Iterable[tuple[int, int]]) -> Limit:
    """Reduce the limit `value` by the consumer's usage elsewhere in the group.

    `used` has a (limit, usage) pair for each other `Book`. Slot sizes can differ between books, so
    each usage is converted as a fraction of its own book's limit.
    """
    if value >= UNLIMITED:
        return Limit(key, value, value)
    taken = sum(amount * value // limit for limit, amount in used if limit)
    return Limit(key, value, max(0, value - taken))
