"""The stream in which an agent sends a sandbox file or directory.

`ReadLog` serves the stream under the virtual path `PREFIX + PATH`, so every master relays and
authorizes it like a log. Each chunk holds whole records, in this grammar:

    entry = FILE DATA* (END | ABORT) | DIRECTORY (entry | LINK | MISSING)* END

MISSING may also come between the DATA records of a rotated log. Unlike tar, the stream can abort a
file that shrinks while it is read, and names are single path components.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from enum import IntEnum
from typing import Final, NamedTuple

from mesos_py.errors import MesosPyError

# The virtual path prefix that requests an archive, including the format version. An agent without
# support for this version sees an ordinary absolute path, and rejects the request.
PREFIX: Final = "/archive/1/"
# The virtual path of an archive of the sandbox that has only the declared outputs and the logs.
OUTPUTS: Final = PREFIX + "/outputs"
MAX_DEPTH: Final = 100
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
    """One record. `data` is content, a link's target, or the reason for ABORT or MISSING."""

    kind: Kind
    name: bytes = b""
    data: bytes = b""
    mode: int = 0
    size: int = 0

    def encode(self) -> bytes:
        header = _HEADER.pack(self.kind, self.mode, self.size, len(self.name), len(self.data))
        return header + self.name + self.data


def decode(chunk: bytes) -> Iterator[Record]:
    """Yield the records of a chunk. Raises MesosPyError if it is malformed."""
    end = 0
    while end < len(chunk):
        try:
            number, mode, size, name_bytes, data_bytes = _HEADER.unpack_from(chunk, end)
            kind = Kind(number)
        except struct.error, ValueError:
            raise malformed("invalid record header") from None
        name_at = end + _HEADER.size
        data_at = name_at + name_bytes
        end = data_at + data_bytes
        if end > len(chunk):
            raise malformed("truncated record")
        yield Record(kind, chunk[name_at:data_at], chunk[data_at:end], mode, size)


def malformed(reason: str) -> MesosPyError:
    """Return the error for a stream that breaks the format."""
    return MesosPyError(f"the agent sent an invalid archive: {reason}")
