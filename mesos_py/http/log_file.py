"""Access to a daemon's own log when stderr is redirected to a file."""

from __future__ import annotations

import os
import stat
from pathlib import Path
from typing import Final

_STDERR: Final = 2


class OwnLog:
    """The daemon's log file, exposed to Mesos clients under a virtual path."""

    def __init__(self, path: str, fd: int = _STDERR) -> None:
        """Expose the file behind `fd` as `path`, such as /master/log."""
        self.path = path
        self._fd = fd

    def real_path(self) -> str | None:
        """Return the log's file system path, or None if the log is not a regular file."""
        try:
            if not stat.S_ISREG(os.fstat(self._fd).st_mode):
                return None
            return str(Path(self.link).readlink())
        except OSError:
            return None

    def is_meant_by(self, path: str) -> bool:
        """Return whether `path` is the log's virtual path and the log is a regular file."""
        return path == self.path and self.real_path() is not None

    def open(self) -> int:
        """Open the log for reading, even if it was renamed, and return the fd. Raises OSError."""
        return os.open(self.link, os.O_RDONLY | os.O_CLOEXEC)

    @property
    def link(self) -> str:
        """The /proc/self path of the log, which stays valid if the file is renamed."""
        return f"/proc/self/fd/{self._fd}"


__all__ = ["OwnLog"]
