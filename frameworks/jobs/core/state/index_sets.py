"""Sets of indices, as integers in which bit N stands for index N.

A set is stored as compressed text, which takes at most 17 KB for 100,000 indices.
"""

from __future__ import annotations

import re
import zlib
from base64 import b64decode, b64encode
from collections.abc import Iterable, Sequence
from functools import lru_cache

from mesos_py.resources import ranges


def span(start: int, stop: int) -> int:
    """Return the bit set of the indices in `range(start, stop)`."""
    return (1 << stop) - (1 << start) if start < stop else 0


def of_ranges(pairs: Iterable[Sequence[int]]) -> int:
    """Return the bit set of the indices in the given inclusive ranges."""
    bits = 0
    for low, high in pairs:
        bits |= span(low, high + 1)
    return bits


def of(indices: Iterable[int]) -> int:
    """Return the bit set of the given indices."""
    return of_ranges(ranges_in(sorted(indices)))


def to_ranges(bits: int) -> ranges.Ranges:
    """Return a set as inclusive ranges."""
    return tuple((run.start(), run.end() - 1) for run in re.finditer("1+", f"{bits:b}"[::-1]))


def ranges_in(indices: Sequence[int]) -> list[tuple[int, int]]:
    """Return ascending indices as inclusive ranges."""
    if isinstance(indices, range):
        return [(indices[0], indices[-1])] if indices else []
    return list(ranges.normalised((each, each) for each in indices))


def has(bits: int, index: int) -> bool:
    """Return whether a set contains an index."""
    return bool(bits >> index & 1)


def pack(bits: int) -> str:
    """Encode a bit set as compressed text for storage. The empty set is an empty string."""
    data = bits.to_bytes((bits.bit_length() + 7) // 8, "little")
    return b64encode(zlib.compress(data)).decode() if bits else ""


@lru_cache(maxsize=256)
def unpack(text: str) -> int:
    """Decode the result of `pack`."""
    return int.from_bytes(zlib.decompress(b64decode(text)), "little") if text else 0


@lru_cache(maxsize=32)
def members(text: str) -> Sequence[int]:
    """Return the indices of a packed set in ascending order."""
    return tuple(ranges.numbers(to_ranges(unpack(text))))
