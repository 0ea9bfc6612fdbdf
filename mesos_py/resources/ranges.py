"""Integer sets represented as ranges.

A `Ranges` value is a sorted tuple of inclusive `(begin, end)` pairs that are neither adjacent nor
overlapping. `normalised` converts arbitrary pairs to this form.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

type Ranges = tuple[tuple[int, int], ...]


def normalised(pairs: Iterable[tuple[int, int]]) -> Ranges:
    """Sort and merge `pairs`. Each pair must have `begin <= end`."""
    merged: list[tuple[int, int]] = []
    for begin, end in sorted(pairs):
        if merged and begin <= merged[-1][1] + 1:
            merged[-1] = (merged[-1][0], max(merged[-1][1], end))
        else:
            merged.append((begin, end))
    return tuple(merged)


def overlap(pairs: Iterable[tuple[int, int]]) -> tuple[int, int] | None:
    """Return the first pair in sorted order that overlaps its predecessor, or None."""
    last_end: int | None = None
    for begin, end in sorted(pairs):
        if last_end is not None and begin <= last_end:
            return (begin, end)
        last_end = end
    return None


def union(left: Ranges, right: Ranges) -> Ranges:
    return normalised((*left, *right))


def difference(left: Ranges, right: Ranges) -> Ranges:
    """Return the integers in `left` that are not in `right`."""
    result: list[tuple[int, int]] = []
    position = 0
    for begin, end in left:
        at = begin
        while position < len(right) and right[position][0] <= end:
            cut_begin, cut_end = right[position]
            if cut_begin > at:
                result.append((at, cut_begin - 1))
            at = max(at, cut_end + 1)
            if cut_end > end:
                break  # this cut may also overlap the next range
            position += 1
        if at <= end:
            result.append((at, end))
    return tuple(result)


def intersection(left: Ranges, right: Ranges) -> Ranges:
    """Return the integers that are in both `left` and `right`."""
    return difference(left, difference(left, right))


def contains(outer: Ranges, inner: Ranges) -> bool:
    """Return whether `inner` is a subset of `outer`."""
    position = 0
    for begin, end in inner:
        while position < len(outer) and outer[position][1] < begin:
            position += 1
        if position == len(outer) or outer[position][0] > begin or outer[position][1] < end:
            return False
    return True


def intersects(left: Ranges, right: Ranges) -> bool:
    return overlap((*left, *right)) is not None


def count(ranges: Ranges) -> int:
    return sum(end - begin + 1 for begin, end in ranges)


def numbers(ranges: Ranges) -> Iterator[int]:
    """Yield all integers in ascending order."""
    for begin, end in ranges:
        yield from range(begin, end + 1)


def text(ranges: Ranges) -> str:
    """Format ranges as in a resource string: `[1-9, 20-30]`."""
    return "[" + ", ".join(f"{begin}-{end}" for begin, end in ranges) + "]"
