"""Messaging between the executor's parent process and its workers.

Each message is one SOCK_SEQPACKET packet and can carry file descriptors. A message too large for a
packet is passed in a memfd.
"""

from __future__ import annotations

import os
import pickle
import socket
from collections.abc import Sequence
from typing import Any, Final

from mesos_py.base import syscalls

_PLAIN: Final = b"P"
_IN_FILE: Final = b"F"
# Well below the default socket buffer of about 200 kB.
_INLINE: Final = 32 << 10
_FILES: Final = 8
_READ: Final = _INLINE + 64


def pair() -> tuple[socket.socket, socket.socket]:
    """Create a connected pair of close-on-exec packet sockets."""
    return socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)


def memory_file(name: str) -> int:
    """Create an anonymous in-memory file (memfd) and return its descriptor."""
    return syscalls.memfd_create(name)


def write_all(fd: int, data: bytes | bytearray | memoryview, offset: int) -> None:
    view = memoryview(data).cast("B")
    while view:
        # The kernel writes at most 2 GB at once.
        written = os.pwrite(fd, view[: 1 << 30], offset)
        view = view[written:]
        offset += written


def read_all(fd: int, size: int, offset: int = 0) -> bytes:
    """Read exactly `size` bytes at `offset`. Raises EOFError if the file is shorter."""
    parts = []
    while size:
        part = os.pread(fd, min(size, 1 << 30), offset)
        if not part:
            raise EOFError(f"{size} bytes are missing")
        parts.append(part)
        size -= len(part)
        offset += len(part)
    return parts[0] if len(parts) == 1 else b"".join(parts)


class Packet:
    """A serialized message. Owns its overflow memfd but only borrows `fds`."""

    def __init__(self, record: Any, fds: Sequence[int] = ()) -> None:
        data = pickle.dumps(record, protocol=5)
        self._own: list[int] = []
        self._borrowed = list(fds)
        self.data = _PLAIN + data
        if len(data) > _INLINE:
            self._own.append(memory_file("record"))
            write_all(self._own[0], data, 0)
            self.data = _IN_FILE

    def dup_fds(self) -> None:
        """Duplicate the borrowed descriptors so that the message can be sent later."""
        self._own += [os.dup(fd) for fd in self._borrowed]
        self._borrowed.clear()

    def send(self, link: socket.socket) -> None:
        """Send the message atomically. Raises BlockingIOError if the socket is full, or OSError."""
        socket.send_fds(link, [self.data], [*self._own, *self._borrowed])

    def close(self) -> None:
        while self._own:
            os.close(self._own.pop())


def send(link: socket.socket, record: Any, fds: Sequence[int] = ()) -> None:
    """Send a message with file descriptors. Raises OSError if the peer has exited."""
    packed = Packet(record, fds)
    try:
        packed.send(link)
    finally:
        packed.close()


def receive(link: socket.socket) -> tuple[Any, list[int]] | None:
    """Return the next message and its descriptors, or None at EOF.

    The caller must close the descriptors. Raises BlockingIOError if a non-blocking socket is empty.
    """
    try:
        data, fds, _, _ = socket.recv_fds(link, _READ, _FILES, socket.MSG_CMSG_CLOEXEC)
    except ConnectionError:
        return None
    if not data:
        return None
    if data[:1] == _PLAIN:
        return pickle.loads(memoryview(data)[1:]), fds
    own, *others = fds
    try:
        return pickle.loads(read_all(own, os.fstat(own).st_size)), others
    finally:
        os.close(own)


def copy(source: int, target: int, size: int) -> None:
    """Copy the first `size` bytes of `source` to `target`. Raises EOFError if it is shorter."""
    done = 0
    while done < size:
        part = os.pread(source, min(size - done, 1 << 20), done)
        if not part:
            raise EOFError(f"{size - done} bytes are missing")
        write_all(target, part, done)
        done += len(part)
