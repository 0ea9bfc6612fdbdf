"""Keyed deadlines for the I/O-free cores.

Nothing here sleeps or reads a clock. The caller waits until `next_s()`, then iterates over `due()`.
"""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final

_MIN_HEAP_TO_COMPACT: Final = 64


class Timers[K: tuple[str, ...]]:
    """A priority queue with at most one deadline per key.

    A key is a tuple of strings whose first element is the kind of timer, such as
    `("failover", framework_id)`. Equal deadlines expire in key order.
    """

    def __init__(self) -> None:
        self._deadlines: dict[K, float] = {}
        self._heap: list[tuple[float, K]] = []
        self._count_by_kind: defaultdict[str, int] = defaultdict(int)

    def __contains__(self, key: K) -> bool:
        return key in self._deadlines

    def set(self, key: K, at_s: float) -> None:
        """Set the deadline for `key`, replacing any previous one."""
        if key not in self._deadlines:
            self._count_by_kind[key[0]] += 1
        self._deadlines[key] = at_s
        heapq.heappush(self._heap, (at_s, key))
        # Replaced and cancelled entries are removed lazily, so bound their share of the heap.
        if len(self._heap) > _MIN_HEAP_TO_COMPACT and len(self._heap) > 4 * len(self._deadlines):
            self._heap = [(at_s, key) for key, at_s in self._deadlines.items()]
            heapq.heapify(self._heap)

    def cancel(self, key: K) -> None:
        """Remove the deadline for `key`, if it has one."""
        if self._deadlines.pop(key, None) is not None:
            self._count_by_kind[key[0]] -= 1

    def at_s(self, key: K) -> float | None:
        """Return the deadline for `key`, or None if it has none."""
        return self._deadlines.get(key)

    def next_s(self) -> float | None:
        """Return the earliest deadline, or None if no timer is set."""
        while self._heap:
            at_s, key = self._heap[0]
            if self._deadlines.get(key) == at_s:
                return at_s
            heapq.heappop(self._heap)
        return None

    def due(self, now_s: float) -> Iterator[K]:
        """Remove and yield the expired keys, earliest first.

        Keys are removed one at a time, so the rest stay set if the caller stops or raises.
        """
        while (at_s := self.next_s()) is not None and at_s <= now_s:
            _, key = heapq.heappop(self._heap)
            del self._deadlines[key]
            self._count_by_kind[key[0]] -= 1
            yield key

    def items(self) -> list[tuple[K, float]]:
        """Return a snapshot of all (key, deadline) pairs."""
        return list(self._deadlines.items())

    def any_of(self, kinds: Iterable[str]) -> bool:
        """Return whether a timer of any of these kinds is set."""
        return any(self._count_by_kind[kind] for kind in kinds)
