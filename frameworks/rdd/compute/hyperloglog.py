"""Approximate distinct counts with HyperLogLog (Flajolet et al., 2007)."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from frameworks.rdd.compute.hashing import portable_hash

# The standard error with m registers is _ERROR / sqrt(m).
_ERROR: Final = 1.054
_BITS: Final = 64

# A smaller error would need more than 2**32 registers.
MIN_RELATIVE_SD: Final = 0.000017


def precision(relative: float) -> int:
    """Return the number of register index bits needed for a relative standard error.

    Raises ValueError if the error is too small.
    """
    if relative < MIN_RELATIVE_SD:
        raise ValueError(f"relativeSD should be greater than {MIN_RELATIVE_SD:f}")
    return max(4, math.ceil(2 * math.log2(_ERROR / relative)))


def registers(bits: int, elements: Iterable[Any]) -> dict[int, int]:
    """Return the maximum rank per register. Empty registers are omitted to keep results small."""
    found: dict[int, int] = {}
    rest = _BITS - bits
    for each in elements:
        hashed = _mix(portable_hash(each))
        index, low = hashed >> rest, hashed & ((1 << rest) - 1)
        rank = rest - low.bit_length() + 1
        if rank > found.get(index, 0):
            found[index] = rank
    return found


def merge(parts: Iterable[Mapping[int, int]]) -> dict[int, int]:
    found: dict[int, int] = {}
    for part in parts:
        for index, rank in part.items():
            if rank > found.get(index, 0):
                found[index] = rank
    return found


def estimate(bits: int, found: Mapping[int, int]) -> int:
    """Estimate the cardinality, using linear counting for small values."""
    size = 1 << bits
    empty = size - len(found)
    alpha = {4: 0.673, 5: 0.697, 6: 0.709}.get(bits, 0.7213 / (1 + 1.079 / size))
    raw = alpha * size * size / (empty + sum(2.0**-rank for rank in found.values()))
    if raw <= 2.5 * size and empty:
        return round(size * math.log(size / empty))
    return round(raw)


def partition_registers(bits: int, split: int, elements: Iterator[Any]) -> dict[int, int]:
    """Return the registers of one partition."""
    return registers(bits, elements)


def _mix(value: int) -> int:
    """Apply the splitmix64 finalizer: integers hash to themselves and would fill few registers."""
    value &= 0xFFFF_FFFF_FFFF_FFFF
    value = (value + 0x9E37_79B9_7F4A_7C15) & 0xFFFF_FFFF_FFFF_FFFF
    value = (value ^ value >> 30) * 0xBF58_476D_1CE4_E5B9 & 0xFFFF_FFFF_FFFF_FFFF
    value = (value ^ value >> 27) * 0x94D0_49BB_1331_11EB & 0xFFFF_FFFF_FFFF_FFFF
    return value ^ value >> 31
