"""Temporary files for data that does not fit in a task's memory."""

from __future__ import annotations

import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from frameworks.rdd.executor import packets
from frameworks.rdd.executor.shuffle import chunks
from mesos_py.base import syscalls


class SpillFile:
    """An unnamed append-only file of chunks, deleted when it is closed or the process exits."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self._file = tempfile.TemporaryFile(dir=directory, buffering=0)  # noqa: SIM115
        self.size = 0

    def add(self, data: bytes) -> tuple[int, int]:
        """Append `data` and return its (offset, length)."""
        packets.write_all(self._file.fileno(), data, self.size)
        self.size += len(data)
        return self.size - len(data), len(data)

    def bytes_at(self, start: int, length: int) -> bytes:
        return packets.read_all(self._file.fileno(), length, start)

    def records(self, places: Iterable[tuple[int, int]]) -> Iterator[list[Any]]:
        for start, length in places:
            yield decode_chunk(self.bytes_at(start, length))

    def close(self) -> None:
        self._file.close()

    def copy_to(self, target: int, start: int, length: int, position: int) -> None:
        """Copy a byte range to `position` in `target`."""
        source = self._file.fileno()
        while length:
            done = syscalls.copy_file_range(source, target, length, start, position)
            if not done:
                raise EOFError(f"{length} bytes of a spill are missing")
            start, position, length = start + done, position + done, length - done


def decode_chunk(chunk: bytes) -> list[Any]:
    """Decode the records of a single chunk."""
    view = memoryview(chunk)
    position = 0

    def read(size: int) -> bytes:
        nonlocal position
        position += size
        return bytes(view[position - size : position])

    ((records, _),) = chunks.decode(read, len(chunk))
    return records
