"""Choose where to reserve resources for large waiting tasks, and compute when they can start.

This is the reservation step of EASY backfilling (Lifka, JSSPP 1995). Resource amounts are in
thousandths, so one CPU is 1000.
"""

from __future__ import annotations

import heapq
import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple


class Machine(NamedTuple):
    """An agent on which the waiting tasks could run.

    Attributes:
        releases: The end time and resources of each running task that may free resources. An
            unknown end time is infinity.
        running: How many of the job's tasks already run here. They count against `per_agent`.
    """

    agent_id: str
    free: Mapping[str, int]
    releases: Sequence[tuple[float, Mapping[str, int]]]
    running: int = 0


class HoldPlan(NamedTuple):
    """A plan that reserves resources for waiting tasks.

    Attributes:
        counts: The number of tasks to place on each agent.
        start_s: When all of the tasks can start. This is -inf if they can start now, and infinity
            if they must wait for a task with an unknown end time.
    """

    counts: Mapping[str, int]
    start_s: float


def plan_hold(
    machines: Iterable[Machine], each: Mapping[str, int], count: int, per_agent: int = 0
) -> HoldPlan | None:
    """Choose the agents on which `count` tasks of size `each` can start soonest.

    Returns None if the tasks can never all fit. Where start times are unknown, the agent that lacks
    the fewest resources wins. Ties go to the earlier entry in `machines`, so list the previous
    plan's machines first.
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
    """Yield (start time, shortfall) for placing 1, 2, ... `most` tasks on a machine.

    `each` is the size of one task. The shortfall is the amount of resources that is not free yet,
    as a multiple of that size.
    """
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
