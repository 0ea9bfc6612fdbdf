"""Track the CPUs of paused tasks that a resource plan's accounting counts twice.

For example, a paused task with 4 CPUs still holds all 4 in its `Book`. If short tasks borrow 3 of
those CPUs, the book counts the 3 again. Without a correction, the shared pools would appear 3 CPUs
too small.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from master.allocator.plan.book import Book


class Loans:
    """The CPUs lent by tasks that are paused or about to be. An empty instance is falsy.

    The total for a `Book` is needed before every placement, so totals are cached and only changed
    agents are read again.
    """

    def __init__(self, lent: Mapping[str, int]) -> None:
        self._lent = dict(lent)
        self._stale = set(lent)
        self._borrowed: Counter[str] = Counter()
        self._by_book: Counter[str] = Counter()

    def __bool__(self) -> bool:
        return bool(self._lent)

    def add(self, agent_id: str, cpus: int) -> None:
        """Count more CPUs of an agent as lent, or fewer if `cpus` is negative."""
        if lent := self._lent.pop(agent_id, 0) + cpus:
            self._lent[agent_id] = lent
        self._stale.add(agent_id)

    def touch(self, agent_id: str) -> None:
        """Mark an agent for recounting, because its resource usage has changed."""
        if agent_id in self._lent:
            self._stale.add(agent_id)

    def extra_cpus(self, placed: Mapping[str, Book], book: Book, agent_id: str) -> int:
        """Return how many more CPUs are available than `book` shows, because of paused tasks.

        The result has two parts: borrowed CPUs, which `book` counts twice, and the idle CPUs of
        paused tasks on `agent_id`. Idle CPUs on other agents are excluded. Counting them would let
        a task on this agent take CPUs that must stay free for their owner.
        """
        for each in self._stale:
            if (own := placed.get(each)) is not None:
                borrowed = min(self._lent.get(each, 0), max(0, -own.vacant(each, "cpus")))
                self._by_book[own.name] += borrowed - self._borrowed[each]
                self._borrowed[each] = borrowed
        self._stale.clear()
        return self._by_book[book.name] + self._lent.get(agent_id, 0) - self._borrowed[agent_id]
