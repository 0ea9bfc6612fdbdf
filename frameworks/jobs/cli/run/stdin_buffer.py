"""A buffer from which each task reads all of stdin, at its own pace."""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
import tempfile
from typing import Final

from mesos_py.base.human_units import format_size
from mesos_py.errors import Refused
from mesos_py.model.task_input import MAX_CHUNK_BYTES

# How much piped input is buffered for instances that read slowly, start late or are retried.
KEEP_BYTES: Final = 256 << 20
_MEMORY_BYTES: Final = 4 << 20


class StdinBuffer:
    """A view of stdin that several readers can read at different offsets.

    A regular file is read directly. A pipe or terminal is read into a ring buffer on demand.
    """

    def __init__(self, fd: int, keep_bytes: int = KEEP_BYTES) -> None:
        self._fd = fd
        self._keep = keep_bytes
        is_file = stat.S_ISREG(os.fstat(fd).st_mode)
        self._file_start = os.lseek(fd, 0, os.SEEK_CUR) if is_file else None
        self._ring = tempfile.SpooledTemporaryFile(_MEMORY_BYTES)  # noqa: SIM115
        self._size = self._wanted = 0
        self._ended = False
        self._error: OSError | None = None
        self._positions: dict[str, int] = {}
        self._changed = asyncio.Event()

    def join(self, reader: str) -> None:
        """Register a reader at offset 0. Raises Refused if some input was already discarded."""
        if self._size > self._keep:
            raise Refused(
                f"it started after more than {format_size(self._keep)} of piped input; "
                "redirect stdin from a file, or use --upload"
            )
        self._positions[reader] = 0
        self._watch()

    async def read(self, reader: str, offset: int, limit: int) -> bytes | None:
        """Return the data at `offset`, b"" at EOF, or None if woken before data is available.

        Raises OSError or Refused.
        """
        if self._file_start is not None:
            return await asyncio.to_thread(os.pread, self._fd, limit, self._file_start + offset)
        self._positions[reader] = offset
        self._wanted = max(self._wanted, offset + 2 * MAX_CHUNK_BYTES)
        self._watch()
        if offset == self._size and not self._ended:
            await self._changed.wait()
        if self._error is not None:
            raise Refused(f"cannot read it, or keep it in TMPDIR: {self._error.strerror}")
        if offset == self._size:
            return b"" if self._ended else None
        self._ring.seek(offset % self._keep)
        return self._ring.read(min(limit, self._size - offset))

    def wake(self) -> None:
        """Make the waiting reads return."""
        self._changed.set()
        self._changed = asyncio.Event()

    def leave(self, reader: str) -> None:
        """Stop keeping data for a reader."""
        if self._positions.pop(reader, None) is not None:
            self._watch()

    def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self._fd)
        with contextlib.suppress(OSError):
            self._ring.close()

    def _room(self) -> int:
        if self._ended or not self._positions:
            return 0
        end = min(self._wanted, min(self._positions.values()) + self._keep)
        return min(end - self._size, self._keep - self._size % self._keep)

    def _watch(self) -> None:
        loop = asyncio.get_running_loop()
        if not self._room():
            loop.remove_reader(self._fd)
            return
        try:
            loop.add_reader(self._fd, self._fill)
        except OSError:
            # Devices such as /dev/null cannot be polled, and are always readable.
            self._fill()

    def _fill(self) -> None:
        try:
            data = os.read(self._fd, self._room())
            self._ring.seek(self._size % self._keep)
            self._size += self._ring.write(data)
            self._ended = not data
        except BlockingIOError:
            return
        except OSError as error:
            self._error, self._ended = error, True
        self.wake()
        if not self._room():
            asyncio.get_running_loop().remove_reader(self._fd)
