"""Arithmetic on scalar quantities (in thousandths) and on repeated resource bundles."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeAlias

from mesos_py.resources import Resources
from mesos_py.resources.vector import MILLI, WHOLE_ONLY

Quantities: TypeAlias = Mapping[str, int]


def add(amounts: dict[str, int], more: Quantities, times: int = 1) -> None:
    for name, milli in more.items():
        amounts[name] = amounts.get(name, 0) + times * milli


def subtract(one: Quantities, other: Quantities) -> dict[str, int]:
    """Subtract `other` from `one`, keeping only positive results."""
    left = {name: milli - other.get(name, 0) for name, milli in one.items()}
    return {name: milli for name, milli in left.items() if milli > 0}


def covers(amounts: Quantities, wanted: Quantities) -> bool:
    return all(amounts.get(name, 0) >= milli for name, milli in wanted.items())


def withhold(free: Resources, kept: Quantities) -> Resources:
    """Subtract scalars from `free`, stopping at zero."""
    if not any(name in free.scalars for name in kept):
        return free
    return Resources(subtract(free.scalars, kept), free.ranges, free.sets)


def common(one: Resources, other: Resources) -> Resources:
    """Return `one` if `other` contains it, otherwise the element-wise minimum of their scalars."""
    if other.contains(one):
        return one
    scalars = {name: min(m, other.scalars.get(name, 0)) for name, m in one.scalars.items()}
    return Resources({name: milli for name, milli in scalars.items() if milli})


def count_fitting(available: Resources, bundle: Resources) -> int:
    """Return how many copies of the bundle fit; at most one if it has ranges or sets."""
    if not available.contains(bundle):
        return 0
    if bundle.ranges or bundle.sets:
        return 1
    return min(available.scalars[name] // milli for name, milli in bundle.scalars.items())


def repeated(bundle: Resources, count: int) -> Resources:
    if count == 1:
        return bundle
    return Resources({name: count * milli for name, milli in bundle.scalars.items()})


def whole(amounts: Quantities) -> dict[str, int]:
    """Round indivisible resources such as GPUs down, and drop zeros."""
    rounded = {name: m - m % MILLI if name in WHOLE_ONLY else m for name, m in amounts.items()}
    return {name: milli for name, milli in rounded.items() if milli}


def dominant(amounts: Quantities, total: Quantities) -> float:
    """Return the dominant share: the largest fraction of any one resource in `total`."""
    return max((m / total[name] for name, m in amounts.items() if total.get(name)), default=0.0)
