"""Scheduling order of jobs that compete for the same resources."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterator
from typing import Final, Literal

Order = Literal["fair", "fifo", "priority"]

# Priorities from highest to lowest, with their weights under fair scheduling.
PRIORITIES: Final[dict[str, float]] = {
    "very_high": 4.0,
    "high": 2.0,
    "normal": 1.0,
    "low": 0.5,
    "very_low": 0.25,
}
_RANKS: Final = {name: rank for rank, name in enumerate(PRIORITIES)}

# (priority rank or weighted share, tie-breaker, job number)
_Key = tuple[float, float, int]


class JobQueue:
    """Job numbers, which are assigned at submission, sorted in scheduling order.

    "fair" puts the smallest weighted allocation first and "fifo" the oldest job. "priority" sorts
    by priority and then age; lower priorities get the resources that higher ones cannot use.
    """

    def __init__(self, order: Order) -> None:
        self._order = order
        self._keys: list[_Key] = []
        self._key_of: dict[int, _Key] = {}

    def add(self, number: int, priority: str, held: float, within: float = 0.0) -> None:
        """Insert a job into the queue.

        `held` is its current allocation, in any unit common to all jobs. `within` breaks ties
        between equal shares under fair scheduling.
        """
        key = self._key(number, priority, held, within)
        self._key_of[number] = key
        insort(self._keys, key)

    def remove(self, number: int) -> None:
        key = self._key_of.pop(number)
        del self._keys[bisect_left(self._keys, key)]

    def __iter__(self) -> Iterator[int]:
        """Yield job numbers in scheduling order; `add` and `remove` invalidate the iterator."""
        return (number for _share, _within, number in self._keys)

    def __contains__(self, number: object) -> bool:
        return number in self._key_of

    def __len__(self) -> int:
        return len(self._keys)

    def _key(self, number: int, priority: str, held: float, within: float) -> _Key:
        if self._order == "fair":
            return (held / PRIORITIES[priority], within, number)
        return (_RANKS[priority] if self._order == "priority" else 0.0, 0.0, number)
