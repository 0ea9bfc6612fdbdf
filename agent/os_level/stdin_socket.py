"""The socket through which the agent writes to a task's stdin.

The task's relay process serves the socket and counts the bytes received, so a write can safely be
repeated, even by a restarted agent. The warden imports this module, so its imports must stay small.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import socket
import struct
import termios
from collections.abc import Iterator
from typing import Final

from mesos_py.base.output_filters import TASK_STDIN

# The request header: byte offset, EOF flag, and terminal rows and columns. The data follows.
REQUEST: Final = struct.Struct(">Q?HH")
# The reply: the total bytes received, and whether stdin is closed.
REPLY: Final = struct.Struct(">Q?")
# The maximum data per request, which fits the kernel's default socket buffer.
MAX_DATA_BYTES: Final = 128 * 1024
_PIPE_BYTES: Final = 512 * 1024
_REQUEST_TIMEOUT_S: Final = 1.0


@contextlib.contextmanager
def short_address(path: str) -> Iterator[str]:
    """Yield an alias of `path` that fits the 108 bytes of a socket address. Raises OSError."""
    directory, _, name = path.rpartition("/")
    fd = os.open(directory, os.O_PATH | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{fd}/{name}"
    finally:
        os.close(fd)


class StdinServer:
    """A Unix socket server that forwards input to a task's stdin, the non-blocking `fd`.

    Raises OSError if the socket cannot be created.
    """

    def __init__(self, path: str) -> None:
        self.fd = -1
        self._received = 0
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        # The socket may already exist. The task's program is searched for in each PATH directory by
        # a new process, and a failed attempt leaves its socket behind.
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path)  # noqa: PTH108
        with short_address(path) as address:
            self._listener.bind(address)
        self._listener.listen()

    def fileno(self) -> int:
        return self._listener.fileno()

    def open_pipe(self) -> int:
        """Create a pipe for the task's stdin. Keep the write end, and return the read end."""
        reading, self.fd = os.pipe()
        os.fchmod(reading, 0o600 | TASK_STDIN)
        os.set_blocking(self.fd, False)
        with contextlib.suppress(OSError):
            fcntl.fcntl(self.fd, fcntl.F_SETPIPE_SZ, _PIPE_BYTES)
        return reading

    def serve(self) -> None:
        """Answer one request, writing as much data as the task's stdin accepts without blocking."""
        with contextlib.suppress(OSError, struct.error), self._listener.accept()[0] as connection:
            connection.settimeout(_REQUEST_TIMEOUT_S)
            request = connection.recv(REQUEST.size + MAX_DATA_BYTES)
            if self.fd >= 0:
                self._write(request[REQUEST.size :], *REQUEST.unpack_from(request))
            connection.send(REPLY.pack(self._received, self.fd < 0))

    def _write(self, data: bytes, offset: int, end: bool, rows: int, columns: int) -> None:
        terminal = os.isatty(self.fd)
        if terminal and (rows or columns):
            termios.tcsetwinsize(self.fd, (rows, columns))
        try:
            if offset <= self._received < offset + len(data):
                self._received += os.write(self.fd, data[self._received - offset :])
            done = end and self._received == offset + len(data)
        except BlockingIOError:
            return
        except BrokenPipeError:
            done = True
        if done and not terminal:
            os.close(self.fd)
            self.fd = -1
