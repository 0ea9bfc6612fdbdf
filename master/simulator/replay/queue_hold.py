"""The free resources that a queue keeps for its first blocked job, as in EASY backfilling."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from mesos_py.backfill import Machine, plan_hold
from mesos_py.resources import Resources


class QueueHold(NamedTuple):
    """What later jobs must leave free on each agent, unless they end by `start_s`."""

    kept: Mapping[str, Mapping[str, int]]
    start_s: float

    def spare(self, agent_id: str, free: Resources, ends_s: float) -> Resources:
        """Return the part of an agent's free resources that a job with this end may use."""
        kept = self.kept.get(agent_id)
        if not kept or ends_s <= self.start_s < math.inf:
            return free
        left = {name: milli - kept.get(name, 0) for name, milli in free.scalars.items()}
        return Resources({name: milli for name, milli in left.items() if milli > 0})


NO_HOLD = QueueHold({}, math.inf)


def hold_for(machines: Sequence[Machine], each: Mapping[str, int], count: int) -> QueueHold:
    """Keep no more than `count` units need, besides what tasks release by their earliest start."""
    plan = plan_hold(machines, each, count)
    if plan is None:
        return NO_HOLD
    if plan.start_s == math.inf:
        return QueueHold({a: _times(each, units) for a, units in plan.counts.items()}, math.inf)
    released = [
        {
            name: sum(
                size.get(name, 0) for end_s, size in machine.releases if end_s <= plan.start_s
            )
            for name in each
        }
        for machine in machines
    ]
    missing = count - sum(_fitting(amounts, each) for amounts in released)
    kept = {}
    for machine, amounts in zip(machines, released, strict=True):
        both = {name: milli + machine.free.get(name, 0) for name, milli in amounts.items()}
        units = min(missing, _fitting(both, each) - _fitting(amounts, each))
        if units > 0:
            missing -= units
            wanted = _times(each, _fitting(amounts, each) + units)
            kept[machine.agent_id] = {n: max(0, m - amounts[n]) for n, m in wanted.items()}
    return QueueHold(kept, plan.start_s)


def _fitting(amounts: Mapping[str, int], each: Mapping[str, int]) -> int:
    return min(amounts[name] // milli for name, milli in each.items())


def _times(each: Mapping[str, int], count: int) -> dict[str, int]:
    return {name: count * milli for name, milli in each.items()}
