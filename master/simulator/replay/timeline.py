"""Compute the data series for the plots in a replay's report."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from itertools import accumulate
from typing import Final

from master.simulator.replay.outcome import Start
from mesos_py.resources.vector import MILLI

BINS: Final = 200


def allocated(starts: Sequence[Start], resource: str, end_s: float) -> list[float]:
    """Return the mean allocation of a resource in each of `BINS` intervals up to `end_s`."""
    return _means(((s.start_s, s.end_s, _amount(s, resource, s.count)) for s in starts), end_s)


def waiting(starts: Sequence[Start], end_s: float) -> list[float]:
    """Return the mean number of waiting tasks or gangs in each interval."""
    return _means(((s.job.submit_s, s.start_s, s.weight) for s in starts), end_s)


def wait_by_size(starts: Sequence[Start], resource: str) -> dict[int, float]:
    """Return the mean wait time by task or gang size. Sizes are rounded up to a power of two."""
    groups: dict[int, list[Start]] = {}
    for start in starts:
        size = _amount(start, resource, start.count if start.job.gang else 1)
        groups.setdefault(2 ** math.ceil(math.log2(max(size, 1))), []).append(start)
    return {
        size: sum(s.wait_s * s.weight for s in group) / sum(s.weight for s in group)
        for size, group in sorted(groups.items())
    }


def _amount(start: Start, resource: str, count: int) -> float:
    return count * start.job.each.scalars.get(resource, 0) / MILLI


def _means(spans: Iterable[tuple[float, float, float]], end_s: float) -> list[float]:
    changes = [0.0] * (BINS + 2)
    for from_s, to_s, amount in spans:
        for at_s, change in ((from_s, amount), (to_s, -amount)):
            index, passed = divmod(BINS * at_s / end_s, 1)
            changes[int(index)] += change * (1 - passed)
            changes[int(index) + 1] += change * passed
    return [round(mean, 6) for mean in accumulate(changes[:BINS])]
