"""Atomic file writes and exclusive directory locks."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from mesos_py.errors import Conflict, InvalidValue


def write_atomically(
    path: Path, text: str | bytes, *, mode: int = 0o666, durable: bool = False, parents: bool = True
) -> None:
    """Replace the file at `path` so that readers never see partial content. Raises OSError.

    Args:
        path: The file to replace. A symbolic link is replaced, not followed.
        text: The new content.
        mode: The permissions from the moment of creation, less the umask.
        durable: Whether to fsync the content before the rename.
        parents: Whether to create missing parent directories.
    """
    if parents:
        path.parent.mkdir(parents=True, exist_ok=True)
    # Use a random name, so that concurrent processes and threads do not share a temporary file.
    temporary = path.with_name(f".{path.name}.{os.urandom(4).hex()}")
    fd = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    try:
        with os.fdopen(fd, "w" if isinstance(text, str) else "wb") as file:
            file.write(text)
            if durable:
                file.flush()
                os.fsync(fd)
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)


def write_durably(path: Path, data: bytes, *, private: bool = False) -> None:
    """Atomically replace a file in an existing directory, with fsync.

    With `private`, only the owner may read the file. Follows symbolic links. Raises OSError.
    """
    mode = 0o600 if private else 0o644
    write_atomically(path.resolve(), data, mode=mode, durable=True, parents=False)


class DirectoryLock:
    """An exclusive flock on a directory, released automatically when the process exits.

    The lock file contains the holder's pid, for error messages.
    """

    NAME = "lock"

    def __init__(self, directory: Path) -> None:
        """Acquire the lock, creating the directory if necessary.

        Raises Conflict if another process holds it, or InvalidValue if the directory is unusable.
        """
        import fcntl  # Windows lacks it, but clients use the rest of this module.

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
        # Writing the PID is optional, so that locking also works on a full disk.
        with contextlib.suppress(OSError):
            os.ftruncate(self._fd, os.pwrite(self._fd, f"{os.getpid()}\n".encode(), 0))

    @classmethod
    def is_held(cls, directory: Path) -> bool:
        """Return whether a process has locked the directory. Raises OSError."""
        import fcntl

        with (directory / cls.NAME).open("rb") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                return True
        return False

    def release(self) -> None:
        """Release the lock. The file stays, because deleting it would race with the next holder."""
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1
