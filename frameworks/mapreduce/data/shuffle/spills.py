"""Spill files: partitioned, sorted lines that a map writes when its buffer is full."""

from __future__ import annotations

import itertools
import os
from collections.abc import Generator, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Final

import numpy as np

from frameworks.mapreduce.data.blocks import Lines, Positions, cost, count_lines
from frameworks.mapreduce.data.sort import runs
from frameworks.mapreduce.data.sort.ordering import gather_groups, order

Piece = tuple[int, bytes]

# Partitions of at least this size go to GNU sort, which merges three times faster than the
# in-memory sort but takes milliseconds to start.
LARGE: Final = 1 << 20


@dataclass(frozen=True, slots=True, eq=False)
class Spill:
    """A spill file with the byte and line count of each of its contiguous partitions."""

    path: Path
    sizes: Positions
    lines: Positions


def write(path: Path, count: int, pieces: Iterable[Piece]) -> Spill:
    """Write (partition, block) pairs, ordered by partition, to a spill file. Raises OSError."""
    sizes = np.zeros(count, np.int64)
    lines = np.zeros(count, np.int64)
    with path.open("wb") as file:
        for partition, block in pieces:
            file.write(block)
            sizes[partition] += len(block)
            lines[partition] += count_lines(block)
    return Spill(path, sizes, lines)


@dataclass(frozen=True, slots=True)
class Range:
    """Partitions [first, end), totalling `size` bytes. A `small` range is merged in memory."""

    first: int
    end: int
    small: bool
    size: int


class Merge:
    """A merge of several spill files. The caller must close it.

    Adjacent small partitions are merged together in memory, which avoids per-partition overhead.
    Large ones are merged by GNU sort.
    """

    def __init__(self, spills: Sequence[Spill], memory_bytes: int, directory: Path) -> None:
        self._memory = memory_bytes
        self._directory = directory
        self._sizes = np.array([spill.sizes for spill in spills])
        self._lines = np.array([spill.lines for spill in spills])
        self._begins = np.cumsum(self._sizes, axis=1) - self._sizes
        self._files: list[BinaryIO] = []
        for spill in spills:
            self._files.append(spill.path.open("rb"))

    def close(self) -> None:
        for file in self._files:
            file.close()

    def ranges(self) -> Iterator[Range]:
        """Yield ranges that cover all partitions in order."""
        sizes = self._sizes.sum(axis=0).tolist()
        costs = [cost(*pair) for pair in zip(sizes, self._lines.sum(axis=0).tolist(), strict=True)]
        small = [
            size < LARGE and each <= self._memory for size, each in zip(sizes, costs, strict=True)
        ]
        first = 0
        while first < len(sizes):
            end, total = first + 1, costs[first]
            while small[first] and end < len(sizes) and small[end]:
                total += costs[end]
                if total > self._memory:
                    break
                end += 1
            yield Range(first, end, small[first], sum(sizes[first:end]))
            first = end

    def pieces(self, span: Range) -> Iterator[Piece]:
        """Yield the merged (partition, block) pairs of a range. Raises OSError."""
        if not span.small:
            blocks = self._large(span.first)
            try:
                yield from ((span.first, block) for block in blocks)
            finally:
                blocks.close()
        elif span.size:
            yield from self._small(span)

    def _small(self, span: Range) -> Iterator[Piece]:
        blocks = []
        numbers = []
        which = np.arange(span.first, span.end, dtype=np.uint32)
        for file, begins, sizes, lines in zip(
            self._files, self._begins, self._sizes, self._lines, strict=True
        ):
            size = int(sizes[span.first : span.end].sum())
            blocks.append(_read(file, int(begins[span.first]), size))
            numbers.append(np.repeat(which, lines[span.first : span.end]))
        merged = Lines.of(*blocks)
        blocks.clear()
        groups = np.concatenate(numbers)
        wanted = order(merged, groups)
        yield from gather_groups(merged, wanted, groups[wanted])

    def _large(self, partition: int) -> Generator[bytes]:
        paths: list[Path] = []
        try:
            for number, file in enumerate(self._files):
                if left := int(self._sizes[number, partition]):
                    path = self._directory / f"part-{id(self):x}-{number}"
                    paths.append(path)
                    with path.open("wb") as part:
                        _copy(file, int(self._begins[number, partition]), left, part)
            yield from runs.merge(paths, self._directory, self._memory)
        finally:
            runs.remove(paths)


def _read(file: BinaryIO, begin: int, size: int) -> bytes:
    data = os.pread(file.fileno(), size, begin)
    while len(data) < size:
        more = os.pread(file.fileno(), size - len(data), begin + len(data))
        if not more:
            raise OSError(f"{file.name}: unexpected EOF at byte {begin + len(data)}")
        data += more
    return data


def _copy(source: BinaryIO, begin: int, size: int, target: BinaryIO) -> None:
    while size:
        copied = os.sendfile(target.fileno(), source.fileno(), begin, min(size, 1 << 30))
        if not copied:
            raise OSError(f"{source.name}: unexpected EOF at byte {begin}")
        begin += copied
        size -= copied


class Spills:
    """The spill files of one map, merged in tiers of 64 to bound the number of open files."""

    MERGE_FACTOR: Final = 64

    def __init__(self, directory: Path, count: int, memory_bytes: int) -> None:
        self._directory = directory
        self._count = count
        self._memory = memory_bytes
        self._names = itertools.count()
        self._levels: list[list[Spill]] = [[]]
        self.records = 0
        self.bytes = 0

    def __len__(self) -> int:
        return sum(map(len, self._levels))

    def add(self, pieces: Iterable[Piece]) -> None:
        """Write a spill from sorted (partition, block) pairs. Raises OSError."""
        self._put(0, pieces)
        level = 0
        while len(self._levels[level]) >= self.MERGE_FACTOR:
            full = self._levels[level]
            merge = Merge(full, self._memory, self._directory)
            try:
                self._put(level + 1, (p for span in merge.ranges() for p in merge.pieces(span)))
            finally:
                merge.close()
            runs.remove(spill.path for spill in full)
            full.clear()
            level += 1

    def _put(self, level: int, pieces: Iterable[Piece]) -> None:
        if level == len(self._levels):
            self._levels.append([])
        path = self._directory / f"spill-{id(self):x}-{next(self._names)}"
        try:
            spill = write(path, self._count, pieces)
        except BaseException:
            path.unlink(missing_ok=True)
            raise
        self._levels[level].append(spill)
        self.records += int(spill.lines.sum())
        self.bytes += int(spill.sizes.sum())

    def merge(self) -> Merge:
        spills = [spill for level in self._levels for spill in level]
        return Merge(spills, self._memory, self._directory)

    def remove(self) -> None:
        for level in self._levels:
            runs.remove(spill.path for spill in level)
            level.clear()
