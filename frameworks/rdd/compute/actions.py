"""Per-partition functions of the RDD actions."""

from __future__ import annotations

import functools
import itertools
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from frameworks.rdd.compute.hashing import canonical_key
from frameworks.rdd.statcounter import StatCounter


def collect(split: int, elements: Iterator[Any]) -> list[Any]:
    return list(elements)


def take(num: int, split: int, elements: Iterator[Any]) -> list[Any]:
    return list(itertools.islice(elements, num))


def select_top(
    pick: Callable[..., list[Any]], num: int, key: Any, split: int, elements: Iterator[Any]
) -> list[Any]:
    return pick(num, elements, key=key)


def foreach(f: Callable[[Any], Any], split: int, elements: Iterator[Any]) -> None:
    for each in elements:
        f(each)


def foreach_partition(f: Callable[[Any], Any], split: int, elements: Iterator[Any]) -> None:
    result = f(elements)
    if isinstance(result, Iterable):
        for _ in result:
            pass


def reduce(f: Callable[[Any, Any], Any], split: int, elements: Iterator[Any]) -> list[Any]:
    for first in elements:
        return [functools.reduce(f, elements, first)]
    return []


def tree_reduce_leaf(f: Callable[[Any, Any], Any], elements: Iterator[Any]) -> Iterator[list[Any]]:
    yield reduce(f, 0, elements)


def aggregate(zero: Any, op: Callable[[Any, Any], Any], split: int, elements: Any) -> Any:
    # Each task has unpickled its own `zero`.
    return functools.reduce(op, elements, zero)


def tree_aggregate_leaf(
    zero: Any, op: Callable[[Any, Any], Any], elements: Iterator[Any]
) -> Iterator[list[Any]]:
    yield [aggregate(zero, op, 0, elements)]


def merge_optional(op: Callable[[Any, Any], Any], left: list[Any], right: list[Any]) -> list[Any]:
    return [op(left[0], right[0])] if left and right else left or right


def key_by_partition(parts: int, split: int, elements: Iterator[Any]) -> Iterator[tuple[int, Any]]:
    for each in elements:
        yield split % parts, each


def count_by_value(split: int, elements: Iterator[Any]) -> dict[Any, int]:
    found: dict[Any, int] = {}
    for each in elements:
        each = canonical_key(each)
        found[each] = found.get(each, 0) + 1
    return found


def count_by_key(split: int, pairs: Iterator[Any]) -> dict[Any, int]:
    return count_by_value(split, (pair[0] for pair in pairs))


def reduce_by_key(f: Callable[[Any, Any], Any], split: int, pairs: Iterator[Any]) -> dict[Any, Any]:
    found: dict[Any, Any] = {}
    for key, value in pairs:
        key = canonical_key(key)
        found[key] = f(found[key], value) if key in found else value
    return found


def larger(key: Any, left: Any, right: Any) -> Any:
    return max(left, right, key=key)


def smaller(key: Any, left: Any, right: Any) -> Any:
    return min(left, right, key=key)


def sum_elements(split: int, elements: Iterator[Any]) -> Any:
    return sum(elements)


def stats(split: int, elements: Iterator[Any]) -> StatCounter:
    return StatCounter(elements)


class RunJobFunction:
    """Adapts a `runJob` function, which does not take the partition index."""

    def __init__(self, function: Callable[[Iterator[Any]], Any]) -> None:
        self.function = function

    def __call__(self, split: int, elements: Iterator[Any]) -> list[Any]:
        return list(self.function(elements))
