"""The file of one upload.

It has no name unless it is durable, so that a crash leaves nothing behind. A durable upload is
written as NAME.part, and renamed once it is verified and synced. It is then closed, because the
versions of all jobs can have more uploads than the master has file descriptors to spare.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import shutil
import tempfile
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Final

PARTIAL: Final = ".part"


@dataclass
class UploadFile:
    """An upload's content and the reasons to keep it. Its methods block, and raise OSError."""

    file: IO[bytes]
    size: int
    received: int = 0
    path: Path | None = None
    hash: hashlib._Hash = field(default_factory=hashlib.sha256)
    leased_until_s: float = 0.0
    # Set while a job may need the upload. Only a registry read after this time can unpin the
    # upload.
    pinned_until_s: float | None = None

    @classmethod
    def create(cls, directory: Path | None, size: int) -> UploadFile:
        return cls(tempfile.TemporaryFile(dir=directory, buffering=0), size)

    @classmethod
    def load(cls, path: Path) -> UploadFile:
        """Find a durable upload, which counts as pinned until the registry has been read."""
        size = path.stat().st_size
        with path.open("rb", buffering=0) as file:
            return cls(file, size, size, path, pinned_until_s=0.0)

    def open(self) -> IO[bytes]:
        """Return a new descriptor, for `os.pread`, that survives the upload's deletion."""
        if self.path is not None:
            return self.path.open("rb", buffering=0)
        return os.fdopen(os.dup(self.file.fileno()), "rb", buffering=0)

    def append(self, data: bytes) -> None:
        written = self.file.write(data)
        self.hash.update(data[:written])
        self.received += written

    def move_to(self, path: Path) -> None:
        """Continue in a private, named file that `commit` renames to `path`."""
        path.parent.mkdir(mode=0o700, exist_ok=True)
        self.path = path.with_suffix(PARTIAL)
        fd = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        unnamed, self.file = self.file, os.fdopen(fd, "r+b", buffering=0)
        # A buffered writer completes short writes.
        with unnamed, os.fdopen(fd, "wb", closefd=False) as copy:
            unnamed.seek(0)
            shutil.copyfileobj(unnamed, copy)

    def commit(self) -> None:
        """Make a complete, named file survive a power failure. Idempotent."""
        if self.path is None or self.path.suffix != PARTIAL:
            return
        os.fsync(self.file.fileno())
        self.path = self.path.rename(self.path.with_suffix(""))
        for directory in self.path.parents[:2]:
            fd = os.open(directory, os.O_RDONLY)
            try:
                os.fsync(fd)
            finally:
                os.close(fd)
        self.file.close()

    def delete(self) -> None:
        self.file.close()
        if self.path is not None:
            # If the unlink fails, the master's next start finds the file and expires it again.
            with contextlib.suppress(OSError):
                self.path.unlink()
