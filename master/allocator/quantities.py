"""Arithmetic on scalar resource amounts, which are integers in thousandths (1 CPU is 1000)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY, MILLI, WHOLE_ONLY

type Quantities = Mapping[str, int]
# No task can run without these, so a zero cap on either blocks the whole offer.
ESSENTIAL: Final = ("cpus", "mem")


def add(amounts: dict[str, int], more: Quantities, times: int = 1) -> None:
    for name, milli in more.items():
        amounts[name] = amounts.get(name, 0) + times * milli


def subtract(one: Quantities, other: Quantities) -> dict[str, int]:
    """Subtract `other` from `one`, keeping only positive results."""
    return {n: left for n, milli in one.items() if (left := milli - other.get(n, 0)) > 0}


def least(one: Quantities, other: Quantities) -> dict[str, int]:
    """Return the smaller amount of each resource, keeping only positive results."""
    return {n: less for n, milli in one.items() if (less := min(milli, other.get(n, 0))) > 0}


def tighter(one: Quantities, other: Quantities) -> dict[str, int]:
    """Combine two sets of maximums, each of which omits the resources that it does not restrict."""
    return {**one, **{name: min(milli, one.get(name, milli)) for name, milli in other.items()}}


def scaled(amounts: Quantities, times: int) -> dict[str, int]:
    return {name: times * milli for name, milli in amounts.items()}


def covers(amounts: Quantities, wanted: Quantities) -> bool:
    for name, milli in wanted.items():
        if amounts.get(name, 0) < milli:
            return False
    return True


def exceeds(amounts: Quantities, most: Quantities) -> bool:
    """Return whether an amount is above its maximum. `most` omits unrestricted resources."""
    return any(amounts[name] > milli for name, milli in most.items() if name in amounts)


def times_in(amounts: Quantities, size: Quantities) -> int:
    """Return how many times `size` fits into `amounts`. `size` must not be empty."""
    return max(0, min([amounts.get(name, 0) // milli for name, milli in size.items()]))


def withhold(free: Resources, kept: Quantities) -> Resources:
    """Subtract scalars from `free`, stopping at zero."""
    if not any(name in free.scalars for name in kept):
        return free
    return Resources(subtract(free.scalars, kept), free.ranges, free.sets)


def cap_scalars(resources: Resources, maximum: Quantities) -> Resources:
    """Cap the scalars named in `maximum`, leaving other resources unchanged.

    Returns the same object if nothing exceeds its cap, and EMPTY if no scalar remains.
    """
    scalars = resources.scalars
    for name, amount in maximum.items():
        if scalars.get(name, amount) > amount:
            cut = whole({n: min(milli, maximum.get(n, milli)) for n, milli in scalars.items()})
            return Resources(cut, resources.ranges, resources.sets) if cut else EMPTY
    return resources


def count_fitting(available: Resources, bundle: Resources) -> int:
    """Return how many copies of the bundle fit; at most one if it has ranges or sets."""
    if not available.contains(bundle):
        return 0
    return 1 if bundle.ranges or bundle.sets else times_in(available.scalars, bundle.scalars)


def whole(amounts: Quantities) -> dict[str, int]:
    """Round indivisible resources such as GPUs down, and drop zeros."""
    rounded = {name: m - m % MILLI if name in WHOLE_ONLY else m for name, m in amounts.items()}
    return {name: milli for name, milli in rounded.items() if milli}


def dominant(amounts: Quantities, total: Quantities) -> float:
    """Return the dominant share: the highest ratio of `amounts` to `total` for any resource."""
    return max([m / total[name] for name, m in amounts.items() if total.get(name)], default=0.0)
