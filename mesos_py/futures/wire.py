"""The messages between the client, a worker's supervisor and its runner.

A message is a series of frames of at most `CHUNK_BYTES`, so that no process needs a second,
contiguous copy of a large value.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from enum import IntEnum, auto
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    import asyncio

CHUNK_BYTES: Final = 2**20
# The wire format of a `Frame`: its fields in order, with the data's length in place of the data.
HEADER: Final = struct.Struct("!BQd?I")
SETTINGS_VARIABLE: Final = "MESOS_PY_FUTURES_WORKER"
# The folder of the sandbox in which calls start. Set only if the sandbox holds a project.
DIRECTORY_VARIABLE: Final = "MESOS_PY_FUTURES_DIRECTORY"
# The directories in a worker's sandbox for the worker's own code, and for the client's modules.
CODE_DIRECTORY: Final = ".futures-worker/code"
MODULES_DIRECTORY: Final = ".futures-worker/modules"
# The name of the `mesos_py` package in `CODE_DIRECTORY`.
WORKER_PACKAGE: Final = "_mesos_py_worker"
TLS_NAME: Final = "futures.mesos-py.invalid"


class Kind(IntEnum):
    """The type of a message."""

    # From the client.
    MODULES = auto()
    INITIALIZE = auto()
    CALL = auto()
    CODE = auto()
    CANCEL = auto()
    # These fill and empty a slot of the worker's cache. The call ID is the slot's number.
    STORE = auto()
    EVICT = auto()
    # A frame of a call whose data is in the cache. The frame's own data is the slot's number.
    CACHED = auto()
    # Messages from the worker. A reply with call ID 0 refers to the executor's initializer.
    RESULT = auto()
    RAISED = auto()
    CRASHED = auto()
    TIMED_OUT = auto()
    RETURNED = auto()
    STDOUT = auto()
    STDERR = auto()


class Frame(NamedTuple):
    """A part of a message.

    In a call, `seconds` is the time limit, or 0 for none. In a reply, it is the call's duration.
    """

    kind: int
    call_id: int = 0
    seconds: float = 0.0
    more: bool = False
    data: bytes = b""

    def encode(self) -> bytes:
        return HEADER.pack(*self[:4], len(self.data)) + self.data


def frames_of(kind: Kind, call_id: int, seconds: float, chunks: Sequence[bytes]) -> Iterator[Frame]:
    """Yield the frames of one message."""
    for number, chunk in enumerate(chunks, 1):
        yield Frame(kind, call_id, seconds, number < len(chunks), chunk)


async def read_frame(reader: asyncio.StreamReader) -> Frame:
    """Read one frame. Raises EOFError or OSError if the connection ends."""
    kind, call_id, seconds, more, length = HEADER.unpack(await reader.readexactly(HEADER.size))
    return Frame(kind, call_id, seconds, more, await reader.readexactly(length))
