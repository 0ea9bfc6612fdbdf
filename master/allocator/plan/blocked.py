"""Track the frameworks that a resource plan has denied resources, to retry their offers later.

The allocator normally revisits an agent only when the agent or a framework changes. That is not
enough under a plan, where a task that exits on one agent can let a framework take more on another.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from master.allocator.plan.book import Book
from master.allocator.plan.room import Room
from master.allocator.quantities import Quantities, covers, least
from master.allocator.roles import Contender


class Blocked:
    """The frameworks that were denied a group's free resources because of limits or ownership."""

    def __init__(self) -> None:
        # The most that the plan allowed each framework to take when it was refused. The framework
        # is retried once this allowance rises. After several refusals, the lowest value is kept.
        self._allowances: dict[Contender, Quantities] = {}
        # When the shared pools run out of a resource, most consumers are skipped. This maps each
        # such resource to the indexes of the leaf consumers that were not skipped.
        self._asked: dict[str, set[int]] = {}

    def __bool__(self) -> bool:
        return bool(self._asked or self._allowances)

    def skip_all_but_owners(self, room: Room) -> set[int]:
        """Return the indexes of the consumers that hold less than they own.

        All other consumers are recorded as skipped, so that `release` can retry them later.
        """
        owners, name = room.idle_owners(), room.column.name
        self._asked[name] = owners & self._asked.get(name, owners)
        return owners

    def add(self, contender: Contender, allowance: Quantities) -> None:
        self._allowances[contender] = least(allowance, self._allowances.get(contender, allowance))

    def lower(self, contenders: Iterable[Contender]) -> None:
        """Set the frameworks' allowances to zero, to retry them once they may take anything."""
        for contender in contenders:
            if contender in self._allowances:
                self._allowances[contender] = {}

    def release(
        self,
        book: Book,
        members: Mapping[int, Iterable[Contender]],
        must_wait: Callable[[Contender], object],
    ) -> list[Contender]:
        """Remove and return the blocked frameworks that may now take more resources.

        `members` maps the index of each leaf consumer to its frameworks.
        """
        leaves: set[int] = set()
        for room in book.rooms:
            asked = self._asked.get(room.column.name)
            if asked is not None and room.is_drained():
                leaves |= room.idle_owners() - asked
                asked |= room.idle_owners()
            elif asked is not None:
                leaves.update(members)
                del self._asked[room.column.name]
        found = [contender for index in sorted(leaves) for contender in members.get(index, ())]
        for contender, before in list(self._allowances.items()):
            has_grown = not covers(before, book.available(book.leaf(contender.role)))
            if not contender.contending or (has_grown and not must_wait(contender)):
                del self._allowances[contender]
                found.append(contender)
        return found
