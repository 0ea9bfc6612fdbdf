"""Bucket boundaries and counts for `RDD.histogram`."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from typing import Any


def check_buckets(buckets: Sequence[Any]) -> None:
    """Raise ValueError unless `buckets` has at least two strictly increasing values."""
    if len(buckets) < 2:
        raise ValueError("buckets should have more than one value")
    if any(not comparable(each) for each in buckets):
        raise ValueError("can not have None or NaN in buckets")
    if sorted(buckets) != list(buckets):
        raise ValueError("buckets should be sorted")
    if len(set(buckets)) != len(buckets):
        raise ValueError("buckets should not contain duplicated values")


def even_buckets(low: Any, high: Any, count: int) -> list[Any]:
    """Return the boundaries of `count` equal-width buckets, as integers if they divide evenly.

    Raises TypeError for non-numbers and ValueError for infinite bounds.
    """
    try:
        width = (high - low) / count
    except TypeError:
        raise TypeError("Can not generate buckets with non-number in RDD") from None
    if math.isinf(width) or math.isnan(width):
        raise ValueError("Can not generate buckets with infinite value")
    if int(width) * count == high - low:
        width = int(width)
    return [*(low + i * width for i in range(count)), high]


def comparable(element: Any) -> bool:
    """Return whether `element` is neither None nor NaN."""
    return element is not None and not (isinstance(element, float) and math.isnan(element))


def min_max(split: int, elements: Iterator[Any]) -> list[Any]:
    """Return a partition's [minimum, maximum], or [] if it has no comparable elements."""
    low: Any = None
    high: Any = None
    for each in filter(comparable, elements):
        if low is None:
            low = high = each
        else:
            low, high = min(low, each), max(high, each)
    return [] if low is None else [low, high]


def counts(buckets: Sequence[Any], split: int, elements: Iterator[Any]) -> list[int]:
    """Count a partition's elements per bucket. Only the last bucket includes its upper bound."""
    found = [0] * len(buckets)
    low, high = buckets[0], buckets[-1]
    for each in elements:
        if comparable(each) and low <= each <= high:
            found[bisect_right(buckets, each) - 1] += 1
    at_the_end = found.pop()
    found[-1] += at_the_end
    return found
