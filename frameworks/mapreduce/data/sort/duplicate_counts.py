"""Counting of duplicate lines, which saves memory and sorting in jobs like word count."""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterator
from typing import Final

import numpy as np

from frameworks.mapreduce.data.blocks import Lines, Positions
from frameworks.mapreduce.data.sort.ordering import Groups

# Counting pays off from this ratio of total to distinct lines.
_MIN_DUPLICATE_RATIO: Final = 4
# Memory overhead per distinct line, for its table entry and for sorting.
_COST: Final = 272
_BLOCK: Final = 1 << 20


class LineCounts:
    """A multiset of lines with an estimate of its memory use."""

    def __init__(self) -> None:
        self._counts: Counter[bytes] = Counter()
        self._lines = 0
        self.cost = 0

    @classmethod
    def of(cls, blocks: list[bytes]) -> LineCounts | None:
        """Count the lines in `blocks`, or return None if there are too few duplicates."""
        found = cls()
        for block in blocks:
            found.add(block)
        return found if found._lines >= _MIN_DUPLICATE_RATIO * len(found._counts) else None

    def add(self, block: bytes) -> None:
        """Count a block of newline-terminated lines."""
        if not block:
            return
        counts = self._counts
        before = len(counts)
        lines = block[:-1].split(b"\n")
        counts.update(lines)
        self._lines += len(lines)
        added = len(counts) - before
        # Dicts preserve insertion order, so the new lines come last.
        size = sum(map(len, itertools.islice(reversed(counts), added)))
        self.cost += 3 * size + _COST * added

    def drain(self) -> tuple[Lines, Positions]:
        """Remove and return the distinct lines and their counts."""
        times = np.fromiter(self._counts.values(), np.int64, len(self._counts))
        block = b"\n".join((*self._counts, b""))
        self._counts.clear()
        return Lines.of(block), times


def expand_counts(
    lines: Lines, wanted: Positions, groups: Groups, times: Positions
) -> Iterator[tuple[int, bytes]]:
    """Yield (group, block) pairs with each line in `wanted` repeated by its count.

    `groups` (ascending) and `times` are parallel to `wanted`.
    """
    data = lines.padded
    held: list[bytes] = []
    size = group = 0
    each = (lines.starts[wanted], lines.ends[wanted] + 1, groups, times)
    for start, end, number, count in zip(*(one.tolist() for one in each), strict=True):
        if held and (number != group or size >= _BLOCK):
            yield group, b"".join(held)
            held, size = [], 0
        group = number
        line = bytes(data[start:end])
        maximum = max(_BLOCK // len(line), 1)
        for _ in range((count - 1) // maximum):
            yield from ((group, part) for part in (b"".join(held), line * maximum) if part)
            held, size = [], 0
        rest = (count - 1) % maximum + 1
        held.append(line * rest)
        size += len(line) * rest
    if held:
        yield group, b"".join(held)
