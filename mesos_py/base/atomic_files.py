"""Atomic file writes and exclusive directory locks."""

from __future__ import annotations

import fcntl
import os
from pathlib import Path

from mesos_py.errors import Conflict, InvalidValue


def write_atomically(path: Path, text: str) -> None:
    """Replace the file at `path` so that readers never see partial content.

    Creates missing parent directories. Does not fsync. Raises OSError.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    try:
        temporary.write_text(text)
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)


def write_durably(path: Path, data: bytes, *, private: bool = False) -> None:
    """Replace a file atomically, with fsync. A private file is never readable by others.

    Follows symbolic links. Raises OSError.
    """
    path = path.resolve()
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    try:
        temporary.unlink(missing_ok=True)
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
        with os.fdopen(os.open(temporary, flags, 0o600 if private else 0o644), "wb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)


class DirectoryLock:
    """An exclusive flock on a directory, released automatically when the process exits.

    The lock file contains the holder's pid, for error messages.
    """

    NAME = "lock"

    def __init__(self, directory: Path) -> None:
        """Acquire the lock, creating the directory if necessary.

        Raises Conflict if another process holds it, or InvalidValue if the directory is unusable.
        """
        self.directory = directory
        try:
            directory.mkdir(parents=True, exist_ok=True)
            flags = os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW
            self._fd = os.open(directory / self.NAME, flags, 0o600)
        except OSError as error:
            raise InvalidValue("work-dir", str(directory), error.strerror or str(error)) from error
        try:
            fcntl.flock(self._fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            holder = os.pread(self._fd, 32, 0).decode(errors="replace").strip() or "unknown"
            os.close(self._fd)
            raise Conflict(
                f"work directory {directory} is in use by process {holder}",
                field="work-dir",
                value=str(directory),
                pid=holder,
            ) from None
        os.ftruncate(self._fd, 0)
        os.pwrite(self._fd, f"{os.getpid()}\n".encode(), 0)

    def release(self) -> None:
        """Release the lock. The file stays, because deleting it would race with the next holder."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1
