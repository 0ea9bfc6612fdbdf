"""The temporary directory (TMPDIR) of each host container and of each member of a task group.

The directories are in WORK_DIR/tmp, where quotas cover them. Tasks reach them through a short
alias, because a Unix socket's path has at most 107 bytes and Ray appends 70 bytes to TMPDIR:

    /tmp/mesos-XXXXXX/t -> WORK_DIR/tmp
    /tmp/mesos-XXXXXX/t/CONTAINER[/MEMBER]
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import os
import stat
from functools import lru_cache
from pathlib import Path
from typing import Final

from agent.os_level import sandbox
from agent.os_level.tree_removal import Trash, mounted_beneath
from agent.os_level.users import User

VARIABLE: Final = "TMPDIR"
DIRECTORY: Final = "tmp"
# The file in DIRECTORY that records the path of the short symlink to DIRECTORY (the alias).
ALIAS_FILE: Final = ".alias"
PRIVATE: Final = 0o700
SEARCHABLE: Final = 0o711


def parts_of(container_id: str, member_id: str = "") -> tuple[str, ...]:
    """Return the path of a temporary directory below the work directory."""
    own = (DIRECTORY, _digest(container_id)[:9])
    return (*own, _digest(member_id)[:7]) if member_id else own


@lru_cache(maxsize=1024)
def _digest(text: str) -> str:
    return base64.b32encode(hashlib.sha256(text.encode()).digest()[:10]).decode().lower()


def create(work_dir: str, parts: tuple[str, ...], user: User) -> None:
    """Create a directory that only `user` can enter. Raises OSError."""
    # Only the agent can write to the parent directories, so a task cannot put a symlink in the
    # path.
    path = "/".join((work_dir, *parts))
    os.mkdir(path, PRIVATE)  # noqa: PTH102 (pathlib costs as much as the system call)
    if user.switch is not None:
        os.chown(path, user.uid, user.gid)


def can_reach(work_dir: str, user: User) -> bool:
    """Return whether `user` has search permission on the work directory and all its parents."""
    if user.switch is None or user.uid == 0:
        return True
    path = Path(work_dir)
    for found in map(Path.stat, (path, *path.parents)):
        bit = stat.S_IXGRP if found.st_gid in user.switch[2] else stat.S_IXOTH
        if not found.st_mode & (stat.S_IXUSR if found.st_uid == user.uid else bit):
            return False
    return True


def variables(work_dir: str, parts: tuple[str, ...], user: User) -> dict[str, str]:
    """Return the TMPDIR variable for the directory `parts`, or {} if `user` cannot use it."""
    with contextlib.suppress(OSError):
        if Path(work_dir, *parts).stat().st_uid == user.uid and can_reach(work_dir, user):
            return {VARIABLE: "/".join((saved_alias(work_dir), *parts[1:]))}
    return {}


def saved_alias(work_dir: str) -> str:
    """Return the path through which tasks reach WORK_DIR/tmp."""
    real = Path(work_dir, DIRECTORY)
    with contextlib.suppress(OSError, ValueError):
        return (real / ALIAS_FILE).read_text() or str(real)
    return str(real)


def remove_if_empty(work_dir: str, parts: tuple[str, ...]) -> bool:
    """Remove a directory that has no files, and return whether the directory is gone."""
    try:
        os.rmdir("/".join((work_dir, *parts)))  # noqa: PTH106 (see `create`)
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return True


def move_to_trash(work_dir: str, parts: tuple[str, ...], trash: Trash) -> None:
    """Move a directory to the trash, unless it has a mount. Raises OSError."""
    path = Path(work_dir, *parts)
    if mounted_beneath(path):
        raise OSError(f"something is mounted in {path}")
    with sandbox.open_root(str(path.parent)) as parent:
        trash.take(parent, path.name)
