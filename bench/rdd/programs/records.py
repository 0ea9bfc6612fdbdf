"""Input records and output checksums shared by all shuffle programs."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import Final

Record = tuple[int, bytes]
Pair = tuple[int, int]
# A partition's record count, key sum modulo 2**64, whether it is sorted, and its first and last
# keys (both 0 if it is empty).
Checksum = tuple[int, int, bool, int, int]

VALUE: Final = 100
# Pseudo-random bytes from which values are sliced.
_BYTES: Final = hashlib.shake_128(b"values").digest(1 << 16)
_MASK: Final = (1 << 64) - 1
# Fibonacci hashing multiplier (2**64 / golden ratio), which scatters consecutive keys.
_STEP: Final = 0x9E3779B97F4A7C15


def generate(part: int, parts: int, records: int) -> Iterator[Record]:
    """Yield the records of partition `part`; keys are unique across all partitions."""
    for at in _numbers(part, parts, records):
        key = at * _STEP & _MASK
        offset = key >> 49
        yield key >> 1, _BYTES[offset : offset + VALUE]


def generate_pairs(part: int, parts: int, records: int, keys: int) -> Iterator[Pair]:
    """Yield the (key, 1) pairs of partition `part`, uniformly spread over `keys` keys."""
    for at in _numbers(part, parts, records):
        yield (at * _STEP & _MASK) % keys, 1


def _numbers(part: int, parts: int, records: int) -> range:
    return range(records * part // parts, records * (part + 1) // parts)


def checksum(elements: Iterable[tuple[int, object]]) -> Checksum:
    count = total = first = last = 0
    in_order = True
    for key, _ in elements:
        if not count:
            first = key
        elif key < last:
            in_order = False
        last = key
        total += key
        count += 1
    return count, total & _MASK, in_order, first, last


def checksum_of_sums(elements: Iterable[Pair]) -> Checksum:
    """Return the checksum of reduced pairs, whose count is the sum of their values."""
    count = total = 0
    for key, value in elements:
        count += value
        total += key
    return count, total & _MASK, True, 0, 0


def summary(parts: Iterable[Checksum]) -> dict[str, object]:
    """Combine the checksums of consecutive partitions."""
    known = [part for part in parts if part[0]]
    ordered = all(part[2] for part in known) and all(
        before[4] <= after[3] for before, after in pairwise(known)
    )
    return {
        "count": sum(part[0] for part in known),
        "keys": sum(part[1] for part in known) & _MASK,
        "ordered": ordered,
    }
