"""The block file format, which lets large buffers such as numpy arrays be used without copying.

A file is a sequence of batches. Each is a protocol 5 pickle of a list and its out-of-band buffers:

    u64 pickle length, u64 buffer count, u64 length of each buffer, the pickle,
    each buffer aligned to 64 bytes, zero padding to a multiple of 64

Alignment is relative to the start of the file. Readers mmap the file and get copy-on-write views of
the buffers.
"""

from __future__ import annotations

import itertools
import mmap
import os
import pickle
import struct
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from frameworks.rdd.executor import pickling
from frameworks.rdd.executor.blocks import array_packing

ALIGNMENT: Final = 64
# Smaller buffers stay in the pickle, because copying them is cheaper than a view.
_MIN_BUFFER_BYTES: Final = array_packing.MAX_BYTES
_HEAD: Final = struct.Struct("<QQ")
_MAX_BATCH: Final = 4096
_BATCH_BYTES: Final = 256 << 10

# (bytes, position in the file)
Write = Callable[[bytes | memoryview, int], None]
# The signature of pickling.dumps.
Dumps = Callable[[Any, pickling.Buffers], bytes]


class _Buffers:
    def __init__(self) -> None:
        self.views: list[memoryview] = []

    def __call__(self, buffer: pickle.PickleBuffer) -> bool:
        """Collect a large contiguous buffer, or return True to leave the buffer in the pickle."""
        try:
            view = buffer.raw()
        except BufferError:
            # Not contiguous.
            return True
        if view.nbytes < _MIN_BUFFER_BYTES:
            view.release()
            return True
        self.views.append(view)
        return False

    def restart(self) -> None:
        self.views.clear()


def encode_batch(
    values: Any, start: int, dumps: Dumps = pickling.dumps
) -> list[bytes | memoryview]:
    """Encode a batch for the aligned file offset `start`; return the byte strings to write."""
    buffers = _Buffers()
    data = dumps(values, buffers)
    sizes = [view.nbytes for view in buffers.views]
    head = _HEAD.pack(len(data), len(sizes)) + struct.pack(f"<{len(sizes)}Q", *sizes)
    parts: list[bytes | memoryview] = [head, data]
    end = start + len(head) + len(data)
    for view in buffers.views:
        parts.append(bytes(-end % ALIGNMENT))
        parts.append(view)
        end += -end % ALIGNMENT + view.nbytes
    parts.append(bytes(-end % ALIGNMENT))
    return parts


def encode_value(value: Any, dumps: Dumps = pickling.dumps) -> bytes:
    """Encode a single value as a one-batch file for `read_value`."""
    return b"".join(encode_batch(value, 0, dumps))


class Sink:
    """Appends batches to a file. If `write` raises, `size` is unchanged and `add` can be
    retried.
    """

    def __init__(self, write: Write) -> None:
        self._write = write
        self.size = 0
        self.elements = 0

    def add(self, values: list[Any]) -> None:
        parts = encode_batch(array_packing.pack(values), self.size)
        end = self.size
        for part in parts:
            length = len(part) if isinstance(part, bytes) else part.nbytes
            if length:
                self._write(part, end)
            end += length
        self.size = end
        self.elements += len(values)


def batches(elements: Iterable[Any], size: Callable[[], int]) -> Iterator[list[Any]]:
    """Group `elements` into lists that pickle to about 256 kB, judging by the previous batch.

    `size` returns the total bytes written so far.
    """
    iterator = iter(elements)
    count, before = 1, size()
    while values := list(itertools.islice(iterator, count)):
        yield values
        grown, before = size() - before, size()
        fits = _BATCH_BYTES * len(values) // max(grown, 1)
        count = max(1, min(fits, 2 * count, _MAX_BATCH))


def map_file(fd: int) -> memoryview:
    """Map a whole file copy-on-write: writes reach neither the file nor other mappings.

    The mapping lasts as long as any view of it; fd may be closed.
    """
    size = os.fstat(fd).st_size
    if not size:
        return memoryview(b"")
    return memoryview(mmap.mmap(fd, size, access=mmap.ACCESS_COPY))


def read(view: memoryview, end: int | None = None) -> Iterator[list[Any]]:
    """Yield the batches of a file, up to offset `end`. Raises EOFError if it is truncated."""
    start = 0
    end = len(view) if end is None else end
    while start < end:
        values, start = _read_batch(view, start)
        yield values


def read_value(view: memoryview) -> Any:
    """Decode the value of a single-value file."""
    return _read_batch(view, 0)[0]


def _read_batch(view: memoryview, start: int) -> tuple[Any, int]:
    try:
        length, count = _HEAD.unpack_from(view, start)
        position = start + _HEAD.size
        sizes = struct.unpack_from(f"<{count}Q", view, position)
    except struct.error:
        raise EOFError(f"no batch at {start} of {len(view)} bytes") from None
    position += 8 * count
    data = view[position : position + length]
    position += length
    buffers = []
    for size in sizes:
        position += -position % ALIGNMENT
        buffers.append(view[position : position + size])
        position += size
    if position > len(view):
        raise EOFError(f"the batch at {start} ends at {position} of {len(view)} bytes")
    return pickle.loads(data, buffers=buffers), position + -position % ALIGNMENT
