"""Replace the content of a file that a running task has mounted."""

from __future__ import annotations

import contextlib
import fcntl
import os
import signal
import stat
import time
from pathlib import Path
from typing import Final

from agent.core.resources.sandbox_paths import split_relative_path
from agent.os_level import sandbox
from mesos_py.base import syscalls
from mesos_py.errors import InvalidValue

_LEASE_TRIES: Final = 20
_LEASE_PAUSE_S: Final = 0.002


def rewrite(path: Path, data: bytes) -> bool:
    """Overwrite an existing file, and return whether its content changed. Raises OSError.

    The file is written in place, because a bind mount would not see a renamed file. A file lease
    (F_SETLEASE) blocks readers in `open` during the write. On a full disk, the file keeps its old
    content.
    """
    with os.fdopen(_open(path), "r+b") as file:
        fd = file.fileno()
        if os.pread(fd, len(data) + 1, 0) == data:
            return False
        _take_lease(fd)
        if (size := os.fstat(fd).st_size) < len(data):
            try:
                os.posix_fallocate(fd, 0, len(data))
            except OSError:
                file.truncate(size)
                raise
        file.write(data)
        file.truncate()
    return True


def announce(work_dir: str, parts: tuple[str, ...], path: str) -> None:
    """Trigger an inotify event for the rewritten file `path` in the sandbox `parts`.

    The sandbox holds only a symlink or mount point for the file, so a program that watches the
    directory would otherwise miss the write.
    """
    with contextlib.suppress(OSError, InvalidValue), sandbox.open_root(work_dir) as root:
        *above, name = split_relative_path("path", path)
        with sandbox.closing(sandbox.open_directory(root, (*parts, *above))) as folder:
            syscalls.mark_modified(folder, name)


def _open(path: Path) -> int:
    # Without O_NONBLOCK, a task could block the agent by holding a file lease (F_SETLEASE).
    flags = os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC
    try:
        return os.open(path, flags)
    except PermissionError:
        # A non-root agent cannot open the read-only file for writing. The agent owns the file, so
        # make it writable temporarily.
        mode = path.stat().st_mode
        path.chmod(mode | stat.S_IWUSR)
        try:
            return os.open(path, flags)
        finally:
            path.chmod(mode)


def _take_lease(fd: int) -> None:
    """Try to take an fcntl write lease, waiting briefly for programs to close the file.

    If a program keeps the file open, the write goes ahead without a lease.
    """
    # The kernel signals the lease holder when a reader waits. Use SIGURG, because the default SIGIO
    # would kill the agent.
    fcntl.fcntl(fd, fcntl.F_SETSIG, signal.SIGURG)
    for _ in range(_LEASE_TRIES):
        try:
            fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        except BlockingIOError:
            time.sleep(_LEASE_PAUSE_S)
            continue
        except OSError:
            pass  # The file system has no leases.
        return
