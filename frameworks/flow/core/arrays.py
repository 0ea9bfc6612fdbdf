"""NumPy types and helpers for arrays that are split into segments."""

from __future__ import annotations

from typing import Any

import numpy as np
from numpy.typing import NDArray

type Ints = NDArray[np.signedinteger[Any]]
type Floats = NDArray[np.floating[Any]]
type Bools = NDArray[np.bool_]


def ints(values: Any = ()) -> Ints:
    """Return the values as an array of 64-bit integers."""
    return np.asarray(values, dtype=np.int64)


def compact(values: Any = ()) -> Ints:
    """Return the values as 32-bit integers. Per-task columns are bound by memory bandwidth."""
    return np.ascontiguousarray(values, dtype=np.int32)


def ranges(first: Ints, count: Ints) -> Ints:
    """Concatenate `range(first[i], first[i] + count[i])` for all i."""
    ends = np.cumsum(count)
    return ints(np.arange(ends[-1] if len(ends) else 0) + np.repeat(first - ends + count, count))


def sort_order(major: Ints, minor: Ints) -> Ints:
    """Return the positions sorted by two keys below 2**31. The order of ties is arbitrary."""
    return np.argsort((ints(major) << 32) + minor)


def run_starts(keys: Ints) -> Ints:
    """Return the position at which each run of equal keys starts."""
    changed = np.ones(len(keys), bool)
    changed[1:] = keys[1:] != keys[:-1]
    return np.flatnonzero(changed)


def sums_before(keys: Ints, values: Ints) -> Ints:
    """Return for each value the sum of the earlier values in its run of equal keys."""
    starts = run_starts(keys)
    if len(starts) == len(keys):
        return np.zeros(values.shape, np.int64)
    before: Ints = np.cumsum(values, axis=0) - values
    return before - np.repeat(before[starts], np.diff(starts, append=len(keys)), axis=0)


def sum_by(keys: Ints, values: Ints, size: int) -> Ints:
    """Return the sum of the values for each key in `range(size)`."""
    totals = np.zeros((size, *values.shape[1:]), np.int64)
    np.add.at(totals, keys, ints(values))
    return totals


def grown(array: NDArray[Any], size: int) -> NDArray[Any]:
    """Return a copy that is padded with zeros to `size` rows."""
    result = np.zeros((size, *array.shape[1:]), array.dtype)
    result[: len(array)] = array
    return result
