"""Vectorized operations on blocks, which are byte strings of newline-terminated lines.

Blocks are processed with numpy because per-line Python code would dominate the run time. Positions
are byte offsets into a block.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt

from mesos_py.errors import InvalidValue

Positions = npt.NDArray[np.int64]
Words = npt.NDArray[np.uint64]

NEWLINE: Final = 10
WORD: Final = 8


@dataclass(frozen=True, slots=True, eq=False)
class Lines:
    """A block with the offsets at which its lines start and end (at the newline).

    `padded` has 8 extra bytes, so that a 64-bit word can be read at any offset.
    """

    padded: bytes | bytearray
    starts: Positions
    ends: Positions

    @classmethod
    def of(cls, *blocks: bytes) -> Lines:
        """Concatenate and index blocks. Raises InvalidValue if one lacks its final newline."""
        for block in blocks:
            check_terminated(block)
        padded = b"".join([*blocks, bytes(WORD)])
        ends = positions(memoryview(padded)[:-WORD], b"\n")
        starts = np.empty_like(ends)
        starts[:1] = 0
        starts[1:] = ends[:-1] + 1
        return cls(padded, starts, ends)

    def __len__(self) -> int:
        return len(self.starts)

    @property
    def data(self) -> memoryview:
        """A zero-copy view of the block without padding."""
        return memoryview(self.padded)[:-WORD]


def cost(size: int, lines: int) -> int:
    """Estimate the bytes of memory needed to sort or merge a block, including the block."""
    return 2 * size + 72 * lines


def check_terminated(block: bytes) -> bytes:
    """Return the block, or raise InvalidValue if it lacks its final newline."""
    if block and block[-1] != NEWLINE:
        raise InvalidValue("block", block[-80:], "its last line has no newline")
    return block


def count_lines(block: bytes) -> int:
    """Count newlines, faster than `bytes.count`."""
    return int(np.count_nonzero(np.frombuffer(block, np.uint8) == NEWLINE))


def positions(data: bytes | memoryview, found: bytes) -> Positions:
    """Return the offsets of non-overlapping occurrences of `found` in `data`."""
    if len(found) == 1:
        flags = np.frombuffer(data, np.uint8) == found[0]
        return np.flatnonzero(flags).astype(np.int64, copy=False)
    matches = re.finditer(re.escape(found), data)
    return np.fromiter((match.start() for match in matches), np.int64)


def nth(found: Positions, width: int, starts: Positions, limits: Positions, n: int) -> Positions:
    """Return the offset of the n-th separator (from 1) in each range, or the range's limit.

    `found` holds the offsets of all separators, each `width` bytes long.
    """
    one_each = n == 1 and len(found) == len(starts)
    if one_each and bool(((found >= starts) & (found + width <= limits)).all()):
        return found
    index = np.searchsorted(found, starts) + (n - 1)
    place = np.concatenate((found, [np.iinfo(np.int64).max - width]))[np.minimum(index, len(found))]
    return np.where(place + width <= limits, place, limits)


def words_at(padded: bytes | bytearray, at: Positions) -> Words:
    """Read a little-endian 64-bit word at each offset."""
    view: Words = np.ndarray((len(padded) - WORD + 1,), np.dtype("<u8"), padded, 0, (1,))
    return view[at]
