"""Map output: one file with a sorted segment for each partition.

Lines are buffered, sorted and spilled when memory fills, and the spills are merged at the end. The
file is renamed into place without fsync, because it is checksummed and can be regenerated.

The combiner runs once per spill over all partitions, since starting it per partition could take
minutes. Its output is partitioned and sorted again, so it may change keys. It runs again on large
partitions when three or more spills are merged.

If most lines at the start of a spill are duplicates, they are counted instead of stored.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Generator, Iterable, Iterator
from pathlib import Path
from typing import ClassVar, Final

import numpy as np

from frameworks.mapreduce.data.blocks import Lines, Positions, check_terminated, cost, count_lines
from frameworks.mapreduce.data.shuffle.partitions import Partitioner
from frameworks.mapreduce.data.shuffle.segments import EMPTY_SEGMENT, SegmentWriter, codec_of
from frameworks.mapreduce.data.shuffle.spills import Merge, Piece, Range, Spills
from frameworks.mapreduce.data.sort import runs
from frameworks.mapreduce.data.sort.duplicate_counts import LineCounts, expand_counts
from frameworks.mapreduce.data.sort.keys import Keys
from frameworks.mapreduce.data.sort.ordering import gather, gather_groups, order
from frameworks.mapreduce.model.job import JobSpec
from frameworks.mapreduce.model.work import Segment

# Maps sorted blocks to output blocks. A generator is closed if its output is abandoned.
Combine = Callable[[Iterator[bytes]], Iterator[bytes]]

# Minimum spill count and range size for running the combiner during the merge.
COMBINED_SPILLS: Final = 3
COMBINED_BYTES: Final = 1 << 20


class MapOutput:
    """A collector that sorts blocks of lines and writes them to `path` on `finish`.

    Data beyond `memory_bytes` spills to `directory`, which must exist. `close` removes all
    temporary files. Not thread-safe.
    """

    # Bytes sampled to decide whether to count duplicate lines.
    SAMPLE_BYTES: ClassVar[int] = 1 << 20

    def __init__(
        self,
        path: Path,
        spec: JobSpec,
        memory_bytes: int,
        directory: Path,
        combine: Combine | None = None,
    ) -> None:
        """Create the collector. Raises InvalidValue for invalid job properties."""
        self._path = path
        self._unfinished = path.with_name(f".{path.name}.unfinished")
        self._keys = Keys.of(spec.conf)
        self._partitioner = Partitioner.of(spec)
        self._codec = codec_of(spec)
        self._memory = memory_bytes
        self._combine = combine
        self._spills = Spills(directory, self._partitioner.count, memory_bytes)
        self._blocks: list[bytes] = []
        self._cost = 0
        # Bytes in `_blocks` while sampling for duplicates, then -1.
        self._size = 0
        self._line_counts: LineCounts | None = None
        self._written = (0, 0)

    @property
    def spilled_records(self) -> int:
        """The number of lines written to disk, counting every merge pass."""
        return self._spills.records + self._written[0]

    @property
    def spilled_bytes(self) -> int:
        """The uncompressed bytes written to disk, counting every merge pass."""
        return self._spills.bytes + self._written[1]

    def add(self, block: bytes) -> None:
        """Buffer a block of lines, spilling if memory is full.

        Raises InvalidValue if the final newline is missing, OSError, or the combiner's error.
        """
        check_terminated(block)
        if self._line_counts is not None:
            self._line_counts.add(block)
            if self._line_counts.cost > self._memory:
                self._spill()
            return
        self._blocks.append(block)
        self._cost += cost(len(block), count_lines(block))
        if self._cost > self._memory:
            self._spill()
        elif self._size >= 0:
            self._size += len(block)
            if self._size >= self.SAMPLE_BYTES:
                self._size = -1
                self._line_counts = LineCounts.of(self._blocks)
                if self._line_counts is not None:
                    self._blocks.clear()

    def _spill(self) -> None:
        for pieces in self._drain():
            self._spills.add(pieces)

    def _drain(self) -> Iterator[Iterable[Piece]]:
        """Drain the buffer and yield it combined, partitioned and sorted.

        There is one batch unless the combiner's output exceeds the memory budget.
        """
        blocks, repeats, times = self._blocks, self._line_counts, None
        self._blocks, self._line_counts = [], None
        self._cost = self._size = 0
        if repeats is not None:
            lines, times = repeats.drain()
        elif blocks:
            lines = Lines.of(*blocks)
            blocks.clear()
        else:
            return
        if self._combine is None:
            yield self._sorted(lines, times)
            return
        form = self._keys.form(lines, self._keys.ends(lines))
        del lines
        for portion in self._batches(self._combine(self._in_order(form, times))):
            yield self._sorted(portion)

    def _in_order(self, form: Lines, times: Positions | None) -> Iterator[bytes]:
        """Return sorted plain-text blocks for the combiner."""
        wanted = order(form)
        if times is None:
            blocks = gather(form, wanted)
        else:
            none = np.zeros(len(wanted), np.uint32)
            blocks = (block for _, block in expand_counts(form, wanted, none, times[wanted]))
        return map(self._keys.plain, blocks)

    def _batches(self, blocks: Iterator[bytes]) -> Iterator[Lines]:
        held: list[bytes] = []
        total = 0
        for block in blocks:
            held.append(block)
            total += cost(len(block), count_lines(block))
            if total > self._memory:
                yield Lines.of(*held)
                held.clear()
                total = 0
        if held:
            yield Lines.of(*held)

    def _sorted(self, lines: Lines, times: Positions | None = None) -> Iterator[Piece]:
        """Partition and sort lines. `times` optionally gives each line's repeat count."""
        ends = self._keys.ends(lines)
        numbers = self._partitioner.numbers(lines, ends)
        form = self._keys.form(lines, ends)
        wanted = order(form, numbers)
        if times is None:
            return gather_groups(form, wanted, numbers[wanted])
        return expand_counts(form, wanted, numbers[wanted], times[wanted])

    def finish(self) -> tuple[Segment, ...]:
        """Write the output file and return one segment per partition. Raises like `add`."""
        with self._unfinished.open("wb") as file:
            writer = SegmentWriter(file, self._codec)
            segments = self._finish(writer)
        runs.remove([self._path])
        self._unfinished.rename(self._path)
        self._spills.remove()
        return segments

    def _finish(self, writer: SegmentWriter) -> tuple[Segment, ...]:
        segments = [EMPTY_SEGMENT] * self._partitioner.count
        if not len(self._spills):
            portions = self._drain()
            first = next(portions, None)
            second = next(portions, None)
            if first is None or second is None:
                self._write(writer, first or (), segments)
                return tuple(segments)
            for pieces in itertools.chain((first, second), portions):
                self._spills.add(pieces)
        self._spill()
        merge = self._spills.merge()
        try:
            for span in merge.ranges():
                again = self._combine is not None and len(self._spills) >= COMBINED_SPILLS
                combined = None
                if again and span.size >= COMBINED_BYTES:
                    combined = self._combined(merge, span)
                self._write(writer, combined or merge.pieces(span), segments)
        finally:
            merge.close()
        return tuple(segments)

    def _combined(self, merge: Merge, span: Range) -> Iterator[Piece] | None:
        """Run the combiner over a merged range of partitions.

        Return None if its output exceeds the memory budget or has keys outside the range.
        """
        assert self._combine is not None
        pieces = merge.pieces(span)
        blocks = self._combine(self._keys.plain(block) for _, block in pieces)
        try:
            lines = next(portions := self._batches(blocks), Lines.of())
            if next(portions, None) is not None:
                return None
        finally:
            for used in (blocks, pieces):
                if isinstance(used, Generator):
                    used.close()
        numbers = self._partitioner.numbers(lines, self._keys.ends(lines))
        if ((numbers < span.first) | (numbers >= span.end)).any():
            return None
        return self._sorted(lines)

    def _write(
        self, writer: SegmentWriter, pieces: Iterable[Piece], segments: list[Segment]
    ) -> None:
        """Write pieces, which must be ordered by partition, and fill in `segments`."""
        records = size = 0
        for partition, group in itertools.groupby(pieces, key=lambda piece: piece[0]):
            for _, block in group:
                writer.write(block)
                records += count_lines(block)
                size += len(block)
            segments[partition] = writer.end()
        self._written = (self._written[0] + records, self._written[1] + size)

    def close(self) -> None:
        self._blocks.clear()
        self._line_counts = None
        self._cost = self._size = 0
        self._spills.remove()
        runs.remove([self._unfinished])
