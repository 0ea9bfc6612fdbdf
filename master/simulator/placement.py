"""Randomized first fit on a table of free slots."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

_NONZERO: Final = re.compile(rb"[^\0]")
_MISSES_BEFORE_SCAN: Final = 200


@dataclass(slots=True)
class Slots:
    """The free slots of each machine and their sum. `source` belongs to the cell that made it."""

    free: bytearray
    room: int
    source: Any = None


def with_room(free: bytearray) -> list[int]:
    """Return the machines that have a free slot."""
    return [match.start() for match in _NONZERO.finditer(free)]


def first_fit(slots: Slots, count: int, random: Callable[[], float]) -> list[int]:
    """Take up to `count` slots, each on a uniformly chosen machine with room."""
    free, machines = slots.free, len(slots.free)
    left = min(count, slots.room)
    slots.room -= left
    chosen: list[int] = []
    misses = 0
    while left:
        machine = int(random() * machines)
        if free[machine]:
            free[machine] -= 1
            chosen.append(machine)
            left -= 1
        elif (misses := misses + 1) > _MISSES_BEFORE_SCAN and misses > 3 * len(chosen):
            break
    # In a nearly full cell, one scan is cheaper than more guesses.
    pool = with_room(free) if left else []
    for _ in range(left):
        position = int(random() * len(pool))
        machine = pool[position]
        free[machine] -= 1
        chosen.append(machine)
        if not free[machine]:
            pool[position] = pool[-1]
            pool.pop()
    return chosen
