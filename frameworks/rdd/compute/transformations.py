"""Per-partition functions of the transformations that need no shuffle.

They are module-level so that they pickle by name. They use generators instead of `map`, where a
StopIteration from user code would silently truncate the partition instead of failing the task.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any


def map_partition(f: Callable[..., Any], split: int, elements: Iterator[Any]) -> Iterable[Any]:
    return f(elements)  # type: ignore[no-any-return]


def glom(split: int, elements: Iterator[Any]) -> Iterable[Any]:
    yield list(elements)


def map_elements(f: Callable[..., Any], split: int, elements: Iterator[Any]) -> Iterable[Any]:
    for each in elements:
        yield f(each)


def flat_map(f: Callable[..., Any], split: int, elements: Iterator[Any]) -> Iterable[Any]:
    for each in elements:
        yield from f(each)


def filter_elements(f: Callable[..., Any], split: int, elements: Iterator[Any]) -> Iterable[Any]:
    for each in elements:
        if f(each):
            yield each


def key_by(f: Callable[..., Any], split: int, elements: Iterator[Any]) -> Iterable[Any]:
    for each in elements:
        yield f(each), each


def keys(split: int, pairs: Iterator[Any]) -> Iterable[Any]:
    for pair in pairs:
        yield pair[0]


def values(split: int, pairs: Iterator[Any]) -> Iterable[Any]:
    for pair in pairs:
        yield pair[1]


def map_values(f: Callable[..., Any], split: int, pairs: Iterator[Any]) -> Iterable[Any]:
    for pair in pairs:
        yield pair[0], f(pair[1])


def flat_map_values(f: Callable[..., Any], split: int, pairs: Iterator[Any]) -> Iterable[Any]:
    for pair in pairs:
        for each in f(pair[1]):
            yield pair[0], each


def flatten(parts: Iterator[Iterable[Any]]) -> Iterator[Any]:
    return itertools.chain.from_iterable(parts)


def count_elements(split: int, elements: Iterator[Any]) -> int:
    return sum(1 for _ in elements)


def with_unique_id(step: int, split: int, elements: Iterator[Any]) -> Iterable[Any]:
    for index, each in enumerate(elements):
        yield each, index * step + split


def with_index(starts: list[int], split: int, elements: Iterator[Any]) -> Iterable[Any]:
    for index, each in enumerate(elements, starts[split]):
        yield each, index


_END = object()


def zip_partitions(parts: Sequence[Iterator[Any]]) -> Iterable[Any]:
    left, right = parts
    for each in left:
        other = next(right, _END)
        if other is _END:
            break
        yield each, other
    else:
        if next(right, _END) is _END:
            return
    raise ValueError("Can only zip RDDs with same number of elements in each partition")
