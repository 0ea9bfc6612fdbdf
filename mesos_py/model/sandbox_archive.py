"""The stream in which an agent sends a sandbox file or directory.

`ReadLog` serves the stream under the virtual path `PREFIX + PATH`, so every master relays and
authorizes it like a log. Each chunk holds whole records, in this grammar:

    entry = FILE DATA* (END | ABORT) | DIRECTORY (entry | LINK | MISSING)* END

MISSING may also come between the DATA records of a rotated log. Unlike tar, the stream can abort a
file that shrinks while it is read, and names are single path components.
"""

from __future__ import annotations

import io
import struct
from collections.abc import Iterator
from enum import IntEnum
from typing import BinaryIO, Final, NamedTuple

from mesos_py.errors import MesosPyError

# The virtual path prefix that requests an archive, including the format version. An agent without
# support for this version sees an ordinary absolute path, and rejects the request.
PREFIX: Final = "/archive/1/"
# The virtual path of an archive of the sandbox that has only the outputs and the logs. If a task
# declares no outputs, they are the files that the task has created or changed.
OUTPUTS: Final = PREFIX + "/outputs"
# Archives for another task, without the logs. GIVEN is for another run, and fails if it would have
# no file. CARRIED is for the next attempt, and CHANGED has only the outputs that the task wrote.
GIVEN: Final = PREFIX + "/given"
CARRIED: Final = PREFIX + "/carried"
CHANGED: Final = PREFIX + "/changed"
MAX_DEPTH: Final = 100
_MAX_DATA_BYTES: Final = 64 << 20
_HEADER: Final = struct.Struct("!BHQHI")


class Kind(IntEnum):
    """The type of a record."""

    FILE = 1
    DIRECTORY = 2
    LINK = 3
    DATA = 4
    END = 5
    ABORT = 6
    MISSING = 7


class Record(NamedTuple):
    """One record.

    `data` is content, a link's target, or the reason for ABORT or MISSING. For FILE and DIRECTORY,
    it is the modification time in nanoseconds, in decimal digits.
    """

    kind: Kind
    name: bytes = b""
    data: bytes = b""
    mode: int = 0
    size: int = 0

    @property
    def mtime_ns(self) -> int:
        return int(self.data)

    def encode(self) -> bytes:
        header = _HEADER.pack(self.kind, self.mode, self.size, len(self.name), len(self.data))
        return header + self.name + self.data


def decode(chunk: bytes) -> Iterator[Record]:
    """Yield the records of a chunk. Raises MesosPyError if it is malformed."""
    return read(io.BytesIO(chunk))


def read(stream: BinaryIO) -> Iterator[Record]:
    """Yield the records of a buffered stream. Raises MesosPyError if it is malformed."""
    while header := stream.read(_HEADER.size):
        try:
            number, mode, size, name_bytes, data_bytes = _HEADER.unpack(header)
            kind = Kind(number)
        except struct.error, ValueError:
            raise malformed("invalid record header") from None
        name, data = stream.read(name_bytes), stream.read(min(data_bytes, _MAX_DATA_BYTES))
        if (len(name), len(data)) != (name_bytes, data_bytes):
            raise malformed("truncated record")
        yield Record(kind, name, data, mode, size)


def malformed(reason: str) -> MesosPyError:
    """Return the error for a stream that breaks the format."""
    return MesosPyError(f"the agent sent an invalid archive: {reason}")
