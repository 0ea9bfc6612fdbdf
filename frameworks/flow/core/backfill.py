"""Choose where to hold resources for large work, and compute when it can start.

This is the reservation step of EASY backfilling (Lifka, JSSPP 1995). Amounts are scalars in
thousandths.
"""

from __future__ import annotations

import heapq
import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple


class Machine(NamedTuple):
    """An agent on which the work could run.

    Attributes:
        releases: The end times and sizes of the tasks that the work may wait for. An unknown end is
            infinity.
        running: The units that already run here, which count against `per_agent`.
    """

    agent_id: str
    free: Mapping[str, int]
    releases: Sequence[tuple[float, Mapping[str, int]]]
    running: int = 0


class HoldPlan(NamedTuple):
    """The units to hold on each agent, and the latest time at which all of them are free.

    `start_s` is -inf if they are free now, and infinity if a task without a known end must finish.
    """

    counts: Mapping[str, int]
    start_s: float


def plan_hold(
    machines: Iterable[Machine], each: Mapping[str, int], count: int, per_agent: int = 0
) -> HoldPlan | None:
    """Choose the `count` places that are free soonest, or return None if there are too few.

    Among places with an unknown time, those that lack the least come first. Ties go to the earlier
    machine, so list those of the previous plan first.
    """
    places = (
        (ready_s, missing, number, machine.agent_id)
        for number, machine in enumerate(machines)
        for ready_s, missing in _places(
            machine, each, min(count, per_agent - machine.running) if per_agent else count
        )
    )
    chosen = heapq.nsmallest(count, places)
    if len(chosen) < count:
        return None
    return HoldPlan(Counter(place[-1] for place in chosen), chosen[-1][0])


def _places(machine: Machine, each: Mapping[str, int], most: int) -> Iterator[tuple[float, float]]:
    """Yield when each further unit fits on a machine, and how many units it lacks now."""
    available = {name: machine.free.get(name, 0) for name in each}
    releases = iter(sorted(machine.releases, key=lambda release: release[0]))
    ready_s = -math.inf
    for units in range(1, most + 1):
        while any(available[name] < units * milli for name, milli in each.items()):
            release = next(releases, None)
            if release is None:
                return
            ready_s = release[0]
            for name in available:
                available[name] += release[1].get(name, 0)
        free_units = min(machine.free.get(name, 0) / milli for name, milli in each.items())
        yield ready_s, max(0.0, units - free_units)
