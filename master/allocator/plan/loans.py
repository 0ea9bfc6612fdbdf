"""Track the CPUs of paused tasks that the books of a plan count twice.

A paused task with 4 CPUs still holds them in its book. If short work has borrowed 3 of them, the
book counts those 3 a second time, and the pools would seem to have 3 CPUs fewer than they do.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from master.allocator.plan.book import Book


class Loans:
    """The CPUs of the tasks that are paused, or that a pass would pause. False if there are none.

    The rules ask for a book's sum before every placement, so only changed agents are read again.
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
        """Note that the holdings on an agent have changed."""
        if agent_id in self._lent:
            self._stale.add(agent_id)

    def extra_cpus(self, placed: Mapping[str, Book], book: Book, agent_id: str) -> int:
        """Return the CPUs that a book counts twice, plus the idle lent CPUs of one agent, if any.

        Idle CPUs on other agents must not count: they would open up the CPUs that owners keep free.
        """
        for each in self._stale:
            if (own := placed.get(each)) is not None:
                borrowed = min(self._lent.get(each, 0), max(0, -own.vacant(each, "cpus")))
                self._by_book[own.name] += borrowed - self._borrowed[each]
                self._borrowed[each] = borrowed
        self._stale.clear()
        return self._by_book[book.name] + self._lent.get(agent_id, 0) - self._borrowed[agent_id]
