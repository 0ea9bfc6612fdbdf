"""Segments of a map output file: one partition's sorted lines, optionally compressed.

Lines are stored in the sortable encoding defined in `data.sort.keys`.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import BinaryIO, Final

from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.data import codecs
from frameworks.mapreduce.data.codecs import Codec
from frameworks.mapreduce.model.job import JobSpec
from frameworks.mapreduce.model.work import Segment
from mesos_py.errors import MesosPyError

_READ: Final = 1 << 18
EMPTY_SEGMENT: Final = Segment(0, 0, 0, 0)


class CorruptSegment(MesosPyError):
    """Error raised when a segment has the wrong length or checksum."""

    code = "damaged"


def codec_of(spec: JobSpec) -> Codec | None:
    """Return the codec for map output, or None if uncompressed. Raises InvalidValue."""
    if not properties.COMPRESS_MAP.of(spec.conf):
        return None
    return codecs.by_name(properties.MAP_CODEC.name, properties.MAP_CODEC.of(spec.conf))


class SegmentWriter:
    """A writer that appends consecutive segments to an empty file."""

    def __init__(self, file: BinaryIO, codec: Codec | None) -> None:
        self._file = file
        self._codec = codec
        self._begin = 0
        self._reset()

    def _reset(self) -> None:
        self._length = self._raw = self._crc = 0
        self._compressor = self._codec.compressor() if self._codec else None

    def write(self, block: bytes) -> None:
        self._raw += len(block)
        self._put(self._compressor.compress(block) if self._compressor else block)

    def _put(self, data: bytes) -> None:
        self._file.write(data)
        self._length += len(data)
        self._crc = zlib.crc32(data, self._crc)

    def end(self) -> Segment:
        """Finish the current segment and return its index entry. Empty segments take no space."""
        if not self._raw:
            return EMPTY_SEGMENT
        if self._compressor:
            self._put(self._compressor.flush())
        found = Segment(self._begin, self._length, self._raw, self._crc)
        self._begin += self._length
        self._reset()
        return found


def read_raw(path: Path, segment: Segment, skip: int = 0) -> Iterator[bytes]:
    """Yield a segment's stored bytes from offset `skip`, stopping early at EOF."""
    with path.open("rb") as file:
        file.seek(segment.offset + skip)
        left = segment.length - skip
        while left and (data := file.read(min(left, _READ))):
            left -= len(data)
            yield data


def verify(chunks: Iterable[bytes], segment: Segment, where: str) -> Iterator[bytes]:
    """Yield the chunks, then raise CorruptSegment if their length or CRC is wrong."""
    length = crc = 0
    for chunk in chunks:
        length += len(chunk)
        crc = zlib.crc32(chunk, crc)
        if length > segment.length:
            break
        yield chunk
    if length != segment.length:
        raise CorruptSegment(f"{where}: received {length} bytes, expected {segment.length}")
    if crc != segment.crc:
        raise CorruptSegment(f"{where}: checksum mismatch in {length} bytes")


def decompress(chunks: Iterable[bytes], segment: Segment, codec: Codec | None) -> Iterator[bytes]:
    """Decompress a segment's chunks. Raises CorruptSegment if the result has the wrong size."""
    raw = 0
    for block in codec.decompress(chunks, "map output") if codec else chunks:
        raw += len(block)
        if raw > segment.raw:
            break
        yield block
    if raw != segment.raw:
        raise CorruptSegment(f"map output: decompressed {raw} bytes, expected {segment.raw}")
