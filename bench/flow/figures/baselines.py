"""Placement rules that look at one task at a time."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from typing import Final

from bench.flow.workload import SLOTS

# Takes the number of tasks on each machine. Returns a machine, or None if all are full.
type Rule = Callable[[Sequence[int], random.Random], int | None]


def pick_random(tasks: Sequence[int], rng: random.Random) -> int | None:
    """Pick any machine with a free slot."""
    if all(count >= SLOTS for count in tasks):
        return None
    while tasks[machine := rng.randrange(len(tasks))] >= SLOTS:
        pass
    return machine


def pick_better_of_two(tasks: Sequence[int], rng: random.Random) -> int | None:
    """Probe two machines with a free slot, and pick the one with fewer tasks."""
    first, second = pick_random(tasks, rng), pick_random(tasks, rng)
    if first is None or second is None:
        return None
    return second if tasks[second] < tasks[first] else first


RULES: Final[dict[str, Rule]] = {"two choices": pick_better_of_two, "random": pick_random}
