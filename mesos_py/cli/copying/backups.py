"""Put a copied file in place without destroying the file that has its name.

All names are relative to the descriptor `parent`. The functions raise OSError.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import stat
from collections.abc import Callable
from functools import partial
from typing import Final

from mesos_py.model.copy_names import backup_name
from mesos_py.model.task_output import FILES

_BLOCK_BYTES: Final = 1 << 20


def install(parent: int, temporary: bytes, name: bytes, on_kept: Callable[[bytes], None]) -> None:
    """Give the file or link `temporary` its name, and pass the name of any backup to `on_kept`."""
    # Another copy can take the name again after each backup.
    while not _create(parent, temporary, name):
        with contextlib.suppress(FileNotFoundError):
            if _loses_nothing(parent, name, temporary):
                os.replace(temporary, name, src_dir_fd=parent, dst_dir_fd=parent)
                return
            on_kept(set_aside(parent, name))


def set_aside(parent: int, name: bytes) -> bytes:
    """Rename a file or link to its first free backup name, and return that name."""
    for number in itertools.count(1):
        backup = backup_name(name, number)
        # A rename replaces its target, so reserve the name first.
        with contextlib.suppress(FileExistsError):
            os.close(os.open(backup, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=parent))
            break
    try:
        os.replace(name, backup, src_dir_fd=parent, dst_dir_fd=parent)
    except OSError:
        os.unlink(backup, dir_fd=parent)
        raise
    return backup


def _create(parent: int, temporary: bytes, name: bytes) -> bool:
    """Give `temporary` the name unless it is taken, and return whether it was free."""
    try:
        os.link(temporary, name, src_dir_fd=parent, dst_dir_fd=parent, follow_symlinks=False)
    except FileExistsError:
        return False
    except OSError, NotImplementedError:
        # Without hard links, as on exFAT, the check and the rename are separate steps.
        with contextlib.suppress(FileNotFoundError):
            os.lstat(name, dir_fd=parent)
            return False
        os.replace(temporary, name, src_dir_fd=parent, dst_dir_fd=parent)
    return True


def _loses_nothing(parent: int, old: bytes, new: bytes) -> bool:
    """Return whether the two have the same content, or `old` is a log that has only grown."""
    before, after = os.lstat(old, dir_fd=parent), os.lstat(new, dir_fd=parent)
    if stat.S_IFMT(before.st_mode) != stat.S_IFMT(after.st_mode):
        return False
    if stat.S_ISLNK(before.st_mode):
        return os.readlink(old, dir_fd=parent) == os.readlink(new, dir_fd=parent)
    if before.st_size != after.st_size and os.fsdecode(old) not in FILES:
        return False
    opener = partial(os.open, dir_fd=parent)
    try:
        with open(old, "rb", opener=opener) as first, open(new, "rb", opener=opener) as second:
            while block := first.read(_BLOCK_BYTES):
                if block != second.read(len(block)):
                    return False
    except PermissionError:
        return False
    return True
