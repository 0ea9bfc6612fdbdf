"""Safe recursive deletion of untrusted directory trees.

All operations use directory descriptors and follow no symlinks. A tree is first renamed into a
trash directory, so that a restarted agent can finish an interrupted deletion.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import itertools
import os
import stat
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from agent.os_level.sandbox import check_part

_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
# Deeper directories are moved to the top of the trash, to bound open descriptors.
_MAX_DEPTH: Final = 32
# ioctl_iflags(2).
_GET_FLAGS: Final = 0x80086601
_SET_FLAGS: Final = 0x40086602
_IMMUTABLE: Final = 0x10 | 0x20  # and append-only

# Shared by all threads, so that their trash names never collide.
_NUMBERS: Final = itertools.count()


class Trash:
    """A staging directory, `name` under `root`, for trees that are being deleted."""

    def __init__(self, root: int, name: str) -> None:
        with contextlib.suppress(FileExistsError):
            os.mkdir(name, 0o700, dir_fd=root)
        self._fd = os.open(name, _DIRECTORY, dir_fd=root)
        # Entries added through this object that are not yet deleted.
        self._taken: list[str] = []

    def close(self) -> None:
        os.close(self._fd)

    def take(self, parent: int, name: str) -> None:
        """Move the entry `name` of the directory `parent` to the trash.

        Raises OSError, or ValueError if `name` is a path, which could traverse a task's symlink.
        """
        check_part(name)
        target = self._free_name(name)
        try:
            os.rename(name, target, src_dir_fd=parent, dst_dir_fd=self._fd)
        except PermissionError:
            make_removable(parent, name)
            os.rename(name, target, src_dir_fd=parent, dst_dir_fd=self._fd)
        self._taken.append(target)

    def empty_taken(self) -> list[OSError]:
        """Delete only the entries added through this object, and return any errors."""
        problems: list[OSError] = []
        while self._taken:
            # This appends directories that are nested too deeply.
            self._remove(self._fd, self._taken.pop(), 0, problems)
        return problems

    def empty(self) -> list[OSError]:
        """Delete everything in the trash, and return any errors."""
        problems: list[OSError] = []
        self._taken.clear()
        # Directories that were nested too deeply are handled in the next round.
        while True:
            names = _names(self._fd)
            before = len(problems)
            for name in names:
                self._remove(self._fd, name, 0, problems)
            left = _names(self._fd)
            if not left or len(problems) > before:
                return problems

    def _remove(self, parent: int, name: str, depth: int, problems: list[OSError]) -> None:
        try:
            if not self._try_unlink(parent, name):
                self._remove_directory(parent, name, depth, problems)
        except FileNotFoundError:
            pass
        except OSError as error:
            problems.append(error)

    def _try_unlink(self, parent: int, name: str) -> bool:
        try:
            try:
                os.unlink(name, dir_fd=parent)
            except PermissionError:
                make_removable(parent, name)
                os.unlink(name, dir_fd=parent)
        except IsADirectoryError:
            return False
        return True

    def _remove_directory(
        self, parent: int, name: str, depth: int, problems: list[OSError]
    ) -> None:
        if depth >= _MAX_DEPTH:
            self.take(parent, name)
            return
        fd = _open_directory(parent, name)
        try:
            if os.fstat(fd).st_dev != os.fstat(self._fd).st_dev:
                raise OSError(errno.EXDEV, "another file system is mounted there", name)
            for each in _names(fd):
                self._remove(fd, each, depth + 1, problems)
        finally:
            os.close(fd)
        try:
            os.rmdir(name, dir_fd=parent)
        except PermissionError:
            make_removable(parent, name)
            os.rmdir(name, dir_fd=parent)

    def _free_name(self, name: str) -> str:
        for number in _NUMBERS:
            # The name may already be NAME_MAX bytes long.
            target = os.fsdecode(os.fsencode(f"{number}-{name}")[:200])
            try:
                os.stat(target, dir_fd=self._fd, follow_symlinks=False)
            except FileNotFoundError:
                return target
        raise AssertionError("unreachable")


def mounted_beneath(directory: Path) -> set[str]:
    """Return the absolute paths of all mount points under `directory`.

    This reads mountinfo, because st_dev does not reveal a bind mount of the same filesystem.
    """
    base = os.path.realpath(directory).rstrip("/") + "/"
    found: set[str] = set()
    for line in Path("/proc/self/mountinfo").read_bytes().splitlines():
        # Whitespace is octal-escaped.
        escaped = line.split(b" ")[4]
        path = os.fsdecode(escaped.decode("unicode_escape").encode("latin-1"))
        if path.startswith(base):
            found.add(path)
    return found


def _names(fd: int) -> list[str]:
    with os.scandir(fd) as entries:
        return [entry.name for entry in entries]


def _open_directory(parent: int, name: str) -> int:
    try:
        return os.open(name, _DIRECTORY, dir_fd=parent)
    except PermissionError:
        # A non-root owner must restore the permissions first.
        with _path_only(parent, name) as fd:
            Path(f"/proc/self/fd/{fd}").chmod(0o700)
        return os.open(name, _DIRECTORY, dir_fd=parent)


def make_removable(parent: int, name: str) -> None:
    """Clear the flags and permissions on an entry and its parent that prevent its deletion."""
    for fd in _entry_and_parent(parent, name):
        with contextlib.suppress(OSError):
            packed = fcntl.ioctl(fd, _GET_FLAGS, struct.pack("l", 0))
            flags = struct.unpack("l", packed)[0]
            if flags & _IMMUTABLE:
                fcntl.ioctl(fd, _SET_FLAGS, struct.pack("l", flags & ~_IMMUTABLE))
        status = os.fstat(fd)
        if stat.S_ISDIR(status.st_mode) and status.st_uid == os.geteuid():
            with contextlib.suppress(OSError):
                os.fchmod(fd, stat.S_IMODE(status.st_mode) | 0o700)


def _entry_and_parent(parent: int, name: str) -> Iterator[int]:
    yield parent
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
    try:
        fd = os.open(name, flags, dir_fd=parent)
    except PermissionError:
        # Without root, an unreadable directory can be changed only through an O_PATH descriptor.
        with contextlib.suppress(OSError), _path_only(parent, name) as fd:
            Path(f"/proc/self/fd/{fd}").chmod(0o700)
        return
    except OSError:
        return  # symlinks and special files have no flags
    try:
        yield fd
    finally:
        os.close(fd)


@contextlib.contextmanager
def _path_only(parent: int, name: str) -> Iterator[int]:
    fd = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_DIRECTORY | os.O_CLOEXEC, dir_fd=parent)
    try:
        yield fd
    finally:
        os.close(fd)
