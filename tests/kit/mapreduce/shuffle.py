"""Simple reference implementations for checking map outputs."""

from collections.abc import Iterator
from pathlib import Path

from frameworks.mapreduce.data.codecs import Codec
from frameworks.mapreduce.data.shuffle import hashing
from frameworks.mapreduce.data.shuffle.partitions import Partitioner
from frameworks.mapreduce.data.shuffle.segments import decompress, read_raw, verify
from frameworks.mapreduce.model.work import Segment


def read_segment(path: Path, segment: Segment, codec: Codec | None) -> Iterator[bytes]:
    """Yield a segment's decompressed data in arbitrary chunks. Raises CorruptSegment or OSError."""
    yield from decompress(verify(read_raw(path, segment), segment, str(path)), segment, codec)


def partition_of(partitioner: Partitioner, key: bytes) -> int:
    """Return the partition of one key, without the vectorized code."""
    if not partitioner.parts:
        return hashing.of_bytes(key) % partitioner.count
    parts = [part.of(key, partitioner.keys.part_separator) for part in partitioner.parts]
    return hashing.of_parts(parts) % partitioner.count
