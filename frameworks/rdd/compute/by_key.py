"""Combiners and per-partition functions for key-value RDDs."""

from __future__ import annotations

import copy
import random
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from frameworks.rdd.compute.hashing import canonical_key
from frameworks.rdd.compute.lineage import Aggregator
from frameworks.rdd.errors import Unstable


def identity(value: Any) -> Any:
    return value


def keep_first(value: Any, other: Any) -> Any:
    return value


def as_keys(split: int, elements: Iterator[Any]) -> Iterator[tuple[Any, None]]:
    for each in elements:
        yield each, None


def round_robin_keys(parts: int, split: int, elements: Iterator[Any]) -> Iterator[tuple[int, Any]]:
    start = random.Random(split).randrange(parts)
    return enumerate(elements, start)


def start_from_zero(zero: Any, function: Callable[[Any, Any], Any], value: Any) -> Any:
    return function(copy.deepcopy(zero), value)


def create_list(value: Any) -> list[Any]:
    return [value]


def append_value(values: list[Any], value: Any) -> list[Any]:
    values.append(value)
    return values


def merge_lists(values: list[Any], others: list[Any]) -> list[Any]:
    values.extend(others)
    return values


def lookup(key: Any, split: int, pairs: Iterator[Any]) -> list[Any]:
    # Tuples compare their members by identity first, so the canonical NaN matches itself.
    wanted = (_lookup_key(key),)
    return [pair[1] for pair in pairs if (_lookup_key(pair[0]),) == wanted]


def _lookup_key(key: Any) -> Any:
    try:
        return canonical_key(key)
    except Unstable:  # lookup only compares, so unhashable keys are fine
        return key


def combine(aggregator: Aggregator, split: int, pairs: Iterator[Any]) -> Iterable[Any]:
    """Combine values by key in a partition that holds all values of its keys."""
    found: dict[Any, Any] = {}
    create, merge = aggregator.create, aggregator.merge_value
    for key, value in pairs:
        key = canonical_key(key)
        found[key] = merge(found[key], value) if key in found else create(value)
    return found.items()
