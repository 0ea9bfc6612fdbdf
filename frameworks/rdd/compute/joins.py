"""Task functions for cogroups and joins, which group values tagged with their input RDD."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from typing import Any

from frameworks.rdd.pairs import ResultIterable

# The values of one key: one list per input RDD.
Lists = list[list[Any]]


def tag_values(index: int, split: int, pairs: Iterator[Any]) -> Iterator[Any]:
    for pair in pairs:
        yield pair[0], (index, pair[1])


def create_groups(width: int, tagged: tuple[int, Any]) -> Lists:
    return add_to_groups([[] for _ in range(width)], tagged)


def add_to_groups(lists: Lists, tagged: tuple[int, Any]) -> Lists:
    lists[tagged[0]].append(tagged[1])
    return lists


def merge_groups(lists: Lists, others: Lists) -> Lists:
    for mine, theirs in zip(lists, others, strict=True):
        mine.extend(theirs)
    return lists


def to_iterables(lists: Lists) -> tuple[ResultIterable[Any], ...]:
    return tuple(map(ResultIterable, lists))


def join_values(
    left_optional: bool, right_optional: bool, lists: Lists
) -> Iterator[tuple[Any, Any]]:
    left, right = lists
    return itertools.product(left or [None] * left_optional, right or [None] * right_optional)


def filter_left(in_right: bool, lists: Lists) -> list[Any]:
    return lists[0] if bool(lists[1]) is in_right else []


def as_key(element: Any) -> tuple[Any, None]:
    return element, None


def in_all_groups(pair: tuple[Any, Lists]) -> bool:
    return all(pair[1])
