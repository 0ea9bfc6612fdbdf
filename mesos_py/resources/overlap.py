"""Arithmetic on resources where neither operand needs to contain the other."""

from __future__ import annotations

from mesos_py.resources import ranges as rng
from mesos_py.resources.vector import Resources


def without(one: Resources, other: Resources) -> Resources:
    """Return the part of `one` that `other` does not cover."""
    if not other:
        return one
    scalars = {name: milli - other.scalars.get(name, 0) for name, milli in one.scalars.items()}
    spans = {name: rng.difference(s, other.ranges.get(name, ())) for name, s in one.ranges.items()}
    sets = {name: items - other.sets.get(name, frozenset()) for name, items in one.sets.items()}
    return Resources(
        {name: milli for name, milli in scalars.items() if milli > 0},
        {name: left for name, left in spans.items() if left},
        {name: left for name, left in sets.items() if left},
    )


def overlap(one: Resources, other: Resources) -> Resources:
    """Return the part of `one` that `other` covers."""
    return without(one, without(one, other))
