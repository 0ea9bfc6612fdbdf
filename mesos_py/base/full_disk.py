"""Recognize errors that are caused by a full disk."""

from __future__ import annotations

import errno
import os
import tempfile
from pathlib import Path
from typing import Final

# How a master that cannot lead for lack of space begins its refusals. `doctor` looks for this text.
MASTER_IS_FULL: Final = "the master's disk is full"
# With less free space, an I/O error is attributed to a full disk.
_MIN_FREE_BYTES: Final = 1 << 20


def is_disk_full(error: Exception, directory: Path) -> bool:
    """Return whether an OSError or SQLite error means that `directory` has no space left."""
    if isinstance(error, OSError):
        return error.errno in (errno.ENOSPC, errno.EDQUOT)
    name = getattr(error, "sqlite_errorname", "")
    if name.startswith(("SQLITE_IOERR", "SQLITE_CANTOPEN")):
        # SQLite reports a WAL index that it cannot create or extend as a generic error.
        disk = os.statvfs(directory)
        return disk.f_bavail * disk.f_frsize < _MIN_FREE_BYTES or disk.f_files > disk.f_favail == 0
    return name == "SQLITE_FULL"


def has_room(directory: Path) -> bool:
    """Return whether this process can still store a little data in `directory`."""
    try:
        disk = os.statvfs(directory)
        if disk.f_bavail * disk.f_frsize < _MIN_FREE_BYTES:
            # Try it, because root may use blocks that do not count as available.
            with tempfile.TemporaryFile(dir=directory) as file:
                os.posix_fallocate(file.fileno(), 0, _MIN_FREE_BYTES)
    except OSError as error:
        return not is_disk_full(error, directory)
    return True
