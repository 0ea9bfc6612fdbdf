"""Write to a pipe, socket or terminal without ever waiting for its reader."""

from __future__ import annotations

import os
import queue
import select
import stat
import threading
from typing import Final

MAX_QUEUED_BYTES: Final = 4 << 20
CLOSE_TIMEOUT_S: Final = 2.0


def may_block(fd: int) -> bool:
    """Return whether a write to `fd` can block on a slow reader, as with a pipe or terminal."""
    return not stat.S_ISREG(os.fstat(fd).st_mode)


class BackgroundWriter:
    """A bounded queue, and a thread that writes the queued data to a duplicate of `fd`.

    `write` must not be called concurrently.
    """

    def __init__(self, fd: int) -> None:
        self._fd = os.dup(fd)
        self._queue: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        # These counters need no lock, because each is updated by only one thread.
        self._accepted_bytes = self._done_bytes = 0
        # Lines that were accepted, but whose write failed.
        self.failed_lines = 0
        self._thread = threading.Thread(target=self._run, name="log writer", daemon=True)
        self._thread.start()

    def write(self, data: bytes) -> bool:
        """Queue `data`, or drop it and return False if the queue is full."""
        if self._accepted_bytes - self._done_bytes >= MAX_QUEUED_BYTES:
            return False
        self._accepted_bytes += len(data)
        self._queue.put(data)
        return True

    def close(self) -> bool:
        """Stop the writer, and return whether the queue was flushed within a short timeout."""
        self._queue.put(None)
        self._thread.join(CLOSE_TIMEOUT_S)
        return not self._thread.is_alive()

    def _run(self) -> None:
        while True:
            # Write all queued data at once, because the thread must reacquire the GIL after each
            # write.
            batch = [self._queue.get() for _ in range(max(1, self._queue.qsize()))]
            data = b"".join(filter(None, batch))
            self._write_all(data)
            self._done_bytes += len(data)
            if None in batch:
                os.close(self._fd)
                return

    def _write_all(self, data: bytes) -> None:
        while data:
            try:
                data = data[os.write(self._fd, data) :]
            except BlockingIOError:
                select.select([], [self._fd], [])
            except OSError:
                self.failed_lines += data.count(b"\n")
                return
