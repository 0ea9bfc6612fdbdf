"""The discrete-event loop."""

from __future__ import annotations

import heapq
import itertools
import math
from collections.abc import Callable
from typing import Any, TypeVar

T = TypeVar("T")


class EventLoop:
    """A queue of callbacks in virtual time. Simultaneous ones run in the order scheduled."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self._heap: list[tuple[float, int, Callable[[Any], object], Any]] = []
        self._numbers = itertools.count()

    def at(self, at_s: float, callback: Callable[[T], object], argument: T) -> None:
        """Schedule `callback(argument)` for a time that is not in the past."""
        heapq.heappush(self._heap, (at_s, next(self._numbers), callback, argument))

    def after(self, delay_s: float, callback: Callable[[T], object], argument: T) -> None:
        """Schedule `callback(argument)` after a delay."""
        heapq.heappush(self._heap, (self.now_s + delay_s, next(self._numbers), callback, argument))

    def next_s(self) -> float:
        """Return the time of the next callback, or infinity."""
        return self._heap[0][0] if self._heap else math.inf

    def run(self, until_s: float = math.inf) -> None:
        """Run the callbacks that are due up to and including `until_s`."""
        heap, pop = self._heap, heapq.heappop
        while heap and heap[0][0] <= until_s:
            self.now_s, _, callback, argument = pop(heap)
            callback(argument)
