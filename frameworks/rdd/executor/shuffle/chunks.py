"""The chunk format of shuffle and spill files.

A chunk is a u64 length, a u32 CRC-32 and a pickled list of records. Chunks are self-contained, so
they can be concatenated.
"""

from __future__ import annotations

import itertools
import pickle
import struct
import zlib
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from frameworks.rdd.executor import pickling
from mesos_py.errors import MesosPyError

_HEAD: Final = struct.Struct("<QI")
CHUNK_BYTES: Final = 512 << 10
_MAX_RECORDS: Final = 8192


class CorruptChunk(MesosPyError):
    """A chunk is corrupt or truncated."""

    code = "damaged"


def encode(records: list[Any]) -> bytes:
    data = pickling.dumps(records)
    return _HEAD.pack(len(data), zlib.crc32(data)) + data


def batch_records(
    records: Iterable[Any], record_bytes: int, chunk_bytes: int = CHUNK_BYTES
) -> Iterator[list[Any]]:
    """Group records of about `record_bytes` into chunks of `chunk_bytes`, capped at CHUNK_BYTES."""
    size = min(chunk_bytes, CHUNK_BYTES)
    count = max(1, min(size // max(1, record_bytes), _MAX_RECORDS))
    iterator = iter(records)
    while group := list(itertools.islice(iterator, count)):
        yield group


def decode(read: Callable[[int], bytes], length: int) -> Iterator[tuple[list[Any], int]]:
    """Yield (records, encoded size) for each chunk in the next `length` bytes.

    `read` may return short only at EOF. Raises `CorruptChunk`.
    """
    while length:
        head = read(_HEAD.size)
        if len(head) < _HEAD.size:
            raise CorruptChunk(f"truncated {length} bytes before its end")
        size, checksum = _HEAD.unpack(head)
        length -= _HEAD.size + size
        if length < 0:
            raise CorruptChunk("a chunk goes beyond the end of its partition")
        data = read(size)
        if len(data) < size:
            raise CorruptChunk(f"truncated {length + size - len(data)} bytes before its end")
        if zlib.crc32(data) != checksum:
            raise CorruptChunk("checksum mismatch")
        yield pickle.loads(data), _HEAD.size + size
