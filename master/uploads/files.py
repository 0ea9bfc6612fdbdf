"""The file that stores one upload.

A temporary upload uses an unnamed file, so that a crash leaves nothing behind. A durable upload,
which belongs to a stored job, is written as NAME.part and renamed after verification and fsync. The
renamed file is closed, because stored jobs can have more uploads than the master has file
descriptors.
"""

from __future__ import annotations

import contextlib
import hashlib
import math
import os
import shutil
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Final

PARTIAL: Final = ".part"


@dataclass
class UploadFile:
    """An upload's content and its retention deadlines. Methods block, and raise OSError."""

    file: IO[bytes]
    size: int
    received: int = 0
    path: Path | None = None
    hash: hashlib._Hash = field(default_factory=hashlib.sha256)
    leased_until_s: float = -math.inf
    # If not None, the upload is protected from deletion because a job may need it. The protection
    # ends when the registry, read after this time, shows that no job uses the upload.
    pinned_until_s: float | None = None

    @classmethod
    def create(cls, directory: Path | None, size: int) -> UploadFile:
        return cls(tempfile.TemporaryFile(dir=directory, buffering=0), size)

    @classmethod
    def load(cls, path: Path) -> UploadFile:
        """Load a durable upload from disk.

        The upload is protected from deletion until the registry shows that no job uses it.
        """
        size = path.stat().st_size
        with path.open("rb", buffering=0) as file:
            return cls(file, size, size, path, pinned_until_s=0.0)

    @property
    def is_stored(self) -> bool:
        """Whether the upload is complete, and in a file that survives a restart."""
        return self.path is not None and self.path.suffix != PARTIAL

    def mark_used(self) -> None:
        """Note that a job needs the upload. The file's time keeps that across a restart."""
        if self.path is not None:
            with contextlib.suppress(OSError):
                os.utime(self.path)

    def idle_s(self) -> float:
        """Return the time since `mark_used`, or 0 if that is unknown."""
        with contextlib.suppress(OSError):
            if self.path is not None:
                return max(0.0, time.time() - self.path.stat().st_mtime)
        return 0.0

    def open(self) -> IO[bytes]:
        """Open the upload for `os.pread`. The file stays readable if the upload is deleted."""
        if self.path is not None:
            return self.path.open("rb", buffering=0)
        return os.fdopen(os.dup(self.file.fileno()), "rb", buffering=0)

    def append(self, data: bytes) -> None:
        written = self.file.write(data)
        self.hash.update(data[:written])
        self.received += written

    def move_to(self, path: Path) -> None:
        """Move the content into a private .part file, which `commit` later renames to `path`."""
        path.parent.mkdir(mode=0o700, exist_ok=True)
        self.path = path.with_suffix(PARTIAL)
        fd = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        unnamed, self.file = self.file, os.fdopen(fd, "r+b", buffering=0)
        # Copy through a buffered writer, because an unbuffered write may be partial.
        with unnamed, os.fdopen(fd, "wb", closefd=False) as copy:
            unnamed.seek(0)
            shutil.copyfileobj(unnamed, copy)

    def commit(self) -> None:
        """Rename and fsync a complete .part file, so that it survives a power failure.

        Idempotent.
        """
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
