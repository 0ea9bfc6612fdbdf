"""The writer of task output to the local stdout and stderr.

Writes run on a thread, so a slow reader such as a pager throttles log reads without blocking the
connection to the master.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from typing import BinaryIO


class Sink:
    """An async writer for this process's stdout and stderr."""

    def __init__(self, show: Callable[[bytes], None] | None = None) -> None:
        """Create a sink. If `show` is given, such as a progress bar's, it receives all output."""
        self._show = show
        self._locks = {"stdout": asyncio.Lock(), "stderr": asyncio.Lock()}
        # Writes that wait for the thread, and the task that will flush them together.
        self._batches: dict[str, tuple[list[bytes], asyncio.Task[OSError | None]]] = {}

    async def write(self, name: str, data: bytes) -> None:
        """Write to "stdout" or "stderr" and flush.  Raises OSError."""
        if self._show is not None:
            self._show(data)
            return
        if name not in self._batches:
            self._batches[name] = ([], asyncio.create_task(self._flush(name)))
        parts, flushed = self._batches[name]
        parts.append(data)
        if (error := await asyncio.shield(flushed)) is not None:
            raise error

    async def _flush(self, name: str) -> OSError | None:
        async with self._locks[name]:
            parts, _ = self._batches.pop(name)
            try:
                await asyncio.to_thread(write_all, _stream(name), b"".join(parts))
            except OSError as error:
                return error
        return None


def _stream(name: str) -> BinaryIO:
    return sys.stdout.buffer if name == "stdout" else sys.stderr.buffer


def write_all(stream: BinaryIO, data: bytes) -> None:
    """Write and flush all of `data`. Raises OSError."""
    stream.flush()
    # Bypass the buffer, where unwritable bytes would fail again at exit and change the exit code.
    raw: BinaryIO = getattr(stream, "raw", stream)
    while data:
        data = data[raw.write(data) :]
