"""Vectorized sorting and reordering of lines.

Each pass packs the next seven bytes of every line and their count into an integer and sorts those.
Only lines that tie and have more bytes take part in the next pass.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from typing import Final

import numpy as np
import numpy.typing as npt

from frameworks.mapreduce.data.blocks import WORD, Lines, Positions, Words, words_at

# Bytes compared per pass. Four more bits hold the byte count.
STEP: Final = 7
_MORE: Final = 8
_BITS: Final = 60
_UNUSED: Final = 64 - _BITS
# Indexed by the number of bytes in a word that belong to the line.
_MASKS: Final = np.array([(1 << 64) - (1 << 64 - 8 * min(size, STEP)) for size in range(9)], "u8")
# Lines still tied after this many passes fall back to Python's sort.
_STEPS: Final = 6
# Read words for all lines sequentially if at least one line in this many is tied.
_DENSE_RATIO: Final = 4

# Limits on the mean and maximum line length for copying by words instead of slices.
_SHORT: Final = 80
_LONGEST: Final = 512
# Lines copied per batch.
_BATCH: Final = 32_768

Groups = npt.NDArray[np.uint32]


def order(lines: Lines, groups: Groups | None = None) -> Positions:
    """Return line indices sorted by group and then by content."""
    count = len(lines)
    found = np.arange(count)
    # Positions in `found` that are still tied, and the tie group of each.
    ties = np.arange(count)
    group = np.zeros(count, np.uint64) if groups is None else groups.astype(np.uint64)
    for step in range(_STEPS):
        tied = found[ties]
        if len(ties) * _DENSE_RATIO < count:
            words = _words(lines, tied, step)
        else:
            words = _words(lines, None, step)[tied]
        ties, group = _break_ties(found, ties, group, words)
        if not len(ties):
            return found
    _finish(lines, found, ties, group)
    return found


def _words(lines: Lines, which: Positions | None, step: int) -> Words:
    """Return the integer sort key of pass `step` for the lines in `which`, or all lines.

    The upper `_BITS` bits hold the next seven bytes and their count, so shorter lines sort first.
    """
    starts, ends = lines.starts, lines.ends
    if which is not None:
        starts, ends = starts[which], ends[which]
    if step:
        starts = np.minimum(starts + step * STEP, ends)
    sizes = np.minimum(ends - starts, _MORE)
    words = words_at(lines.padded, starts).byteswap(inplace=True)
    # Mask out bytes past the end of the line.
    words &= _MASKS[sizes]
    words |= sizes.view(np.uint64) << np.uint64(_UNUSED)
    return words


def _break_ties(
    found: Positions, ties: Positions, group: Words, words: Words
) -> tuple[Positions, Words]:
    """Sort each tie group by `words` in place and return the remaining ties and groups.

    `sort` is ten times faster than `argsort`, so each line's group, index and as many key bits as
    fit are packed into one integer.
    """
    tied = found[ties]
    more = words & np.uint64(_MORE << _UNUSED) != 0
    bits = _BITS
    while len(ties):
        index_bits = len(ties).bit_length()
        group_bits = int(group.max()).bit_length()
        taken = 64 - index_bits - group_bits
        bits -= taken
        packed = words >> np.uint64(64 - taken)
        packed <<= np.uint64(index_bits)
        packed |= np.arange(len(ties), dtype=np.uint64)
        if group_bits:
            packed |= group << np.uint64(64 - group_bits)
        packed.sort()
        index = (packed & np.uint64((1 << index_bits) - 1)).view(np.int64)
        tied = tied[index]
        found[ties] = tied
        packed >>= np.uint64(index_bits)
        first = np.ones(len(ties), bool)
        np.not_equal(packed[1:], packed[:-1], out=first[1:])
        among = ~first
        among[:-1] |= among[1:]
        if bits <= 0:
            among &= more[index]
        still = np.flatnonzero(among)
        ties, group = ties[still], np.cumsum(first[still]).view(np.uint64)
        if bits <= 0:
            break
        index = index[still]
        tied, more, words = tied[still], more[index], words[index] << np.uint64(taken)
    return ties, group


def _finish(lines: Lines, found: Positions, ties: Positions, group: Words) -> None:
    """Break the remaining ties by comparing the rest of each line in Python."""
    tied = found[ties]
    data = lines.padded
    bounds = ((lines.starts[tied] + _STEPS * STEP).tolist(), lines.ends[tied].tolist())
    texts = [data[start:end] for start, end in zip(*bounds, strict=True)]
    edges = (np.flatnonzero(group[1:] != group[:-1]) + 1).tolist()
    better: list[int] = []
    for first, end in itertools.pairwise((0, *edges, len(ties))):
        better += sorted(range(first, end), key=texts.__getitem__)
    found[ties] = tied[better]


def gather(lines: Lines, wanted: Positions) -> Iterator[bytes]:
    """Yield blocks of the lines at the indices in `wanted`, in that order."""
    for first in range(0, len(wanted), _BATCH):
        yield _copy_lines(lines, wanted[first : first + _BATCH])


def gather_groups(lines: Lines, wanted: Positions, groups: Groups) -> Iterator[tuple[int, bytes]]:
    """Yield the lines in `wanted` as (group, block) pairs. `groups` is parallel and ascending."""
    for first in range(0, len(wanted), _BATCH):
        batch = wanted[first : first + _BATCH]
        block = _copy_lines(lines, batch)
        group = groups[first : first + _BATCH]
        last = np.append(np.flatnonzero(np.diff(group)), len(batch) - 1)
        sizes = np.cumsum(lines.ends[batch] + 1 - lines.starts[batch])
        begin = 0
        for number, end in zip(group[last].tolist(), sizes[last].tolist(), strict=True):
            yield number, block[begin:end]
            begin = end


def _copy_lines(lines: Lines, batch: Positions) -> bytes:
    starts = lines.starts[batch]
    ends = lines.ends[batch] + 1
    sizes = ends - starts
    if int(sizes.max()) <= _LONGEST and int(sizes.sum()) <= _SHORT * len(sizes):
        return _copy_words(lines.padded, starts, sizes)
    data = lines.padded
    return b"".join([data[a:b] for a, b in zip(starts.tolist(), ends.tolist(), strict=True)])


def _copy_words(padded: bytes | bytearray, starts: Positions, sizes: Positions) -> bytes:
    """Concatenate lines by copying 8-byte words, last words first.

    A line's last word overruns into the following lines, so first words must be written last.
    """
    places = np.cumsum(sizes)
    size = int(places[-1])
    places -= sizes
    moved = np.empty(size + WORD, np.uint8)
    words: Words = np.ndarray((size + 1,), np.dtype("<u8"), moved, 0, (1,))
    for at in range((int(sizes.max()) - 1) // WORD * WORD, 0, -WORD):
        which = np.flatnonzero(sizes > at)
        words[places[which] + at] = words_at(padded, starts[which] + at)
    words[places] = words_at(padded, starts)
    return moved[:size].tobytes()
