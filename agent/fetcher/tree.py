"""File creation confined to a sandbox, without following symlinks.

The fetcher subprocess imports this module, so it must not import mesos_py or grpc.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Sequence
from typing import Final

_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_NEW: Final = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
MAX_DEPTH: Final = 64


class UnsafeEntry(Exception):
    """An entry was rejected, for example because it escapes the sandbox or traverses a link."""


class LimitExceeded(Exception):
    """The limit on bytes or entries was exceeded."""


class Tree:
    """An open directory with a budget for the bytes written under it."""

    def __init__(self, root: int, max_bytes: int) -> None:
        self._root = root
        self._max_bytes = max_bytes
        self._remaining = max_bytes

    def charge(self, count: int) -> None:
        """Deduct `count` bytes from the budget. Raise `LimitExceeded` if it is exhausted."""
        self._remaining -= count
        if self._remaining < 0:
            raise LimitExceeded(
                f"more than the {self._max_bytes} bytes that a task may fetch and unpack"
            )

    def file(self, parts: Sequence[str], mode: int = 0o644) -> int:
        """Create or replace a file, creating its parents, and return a writable descriptor."""
        parent = self.directory(parts[:-1])
        try:
            self._clear(parent, parts)
            fd = os.open(parts[-1], _NEW, 0o600, dir_fd=parent)
        finally:
            os.close(parent)
        try:
            os.fchmod(fd, mode)
        except BaseException:
            os.close(fd)
            raise
        return fd

    def symlink(self, parts: Sequence[str], target: str) -> None:
        """Create a symlink. Raise `UnsafeEntry` if its target could be outside the root."""
        self._check_link(parts, target)
        parent = self.directory(parts[:-1])
        try:
            self._clear(parent, parts)
            os.symlink(target, parts[-1], dir_fd=parent)
        finally:
            os.close(parent)

    def hardlink(self, parts: Sequence[str], target: Sequence[str]) -> None:
        """Create a hard link to an existing regular file. Raises `UnsafeEntry` or OSError."""
        if list(parts) == list(target):
            return
        source = self._open_directory(target[:-1])
        try:
            found = os.stat(target[-1], dir_fd=source, follow_symlinks=False)
            if not stat.S_ISREG(found.st_mode):
                raise UnsafeEntry(
                    f"{_path(parts)!r} links to {_path(target)!r}, which is not a regular file"
                )
            parent = self.directory(parts[:-1])
            try:
                self._clear(parent, parts)
                os.link(
                    target[-1],
                    parts[-1],
                    src_dir_fd=source,
                    dst_dir_fd=parent,
                    follow_symlinks=False,
                )
            finally:
                os.close(parent)
        finally:
            os.close(source)

    def directory(self, parts: Sequence[str], mode: int = 0o755) -> int:
        """Open a directory, creating missing components. Raises `UnsafeEntry`."""
        if len(parts) > MAX_DEPTH:
            raise UnsafeEntry(f"{_path(parts)!r} is more than {MAX_DEPTH} directories deep")
        fd = os.dup(self._root)
        try:
            for depth, part in enumerate(parts, start=1):
                try:
                    os.mkdir(part, mode | 0o700, dir_fd=fd)
                except FileExistsError:
                    pass
                below = self._open_child(fd, parts[:depth])
                os.close(fd)
                fd = below
        except BaseException:
            os.close(fd)
            raise
        return fd

    def read(self, parts: Sequence[str]) -> int:
        """Open a file under the root for reading and return its descriptor."""
        parent = self._open_directory(parts[:-1])
        flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
        try:
            return os.open(parts[-1], flags, dir_fd=parent)
        finally:
            os.close(parent)

    def remove(self, parts: Sequence[str]) -> None:
        """Remove a file created by `file`."""
        parent = self._open_directory(parts[:-1])
        try:
            os.unlink(parts[-1], dir_fd=parent)
        finally:
            os.close(parent)

    def _open_directory(self, parts: Sequence[str]) -> int:
        fd = os.dup(self._root)
        try:
            for depth in range(1, len(parts) + 1):
                below = self._open_child(fd, parts[:depth])
                os.close(fd)
                fd = below
        except BaseException:
            os.close(fd)
            raise
        return fd

    def _open_child(self, above: int, parts: Sequence[str]) -> int:
        try:
            return os.open(parts[-1], _DIRECTORY, dir_fd=above)
        except OSError as error:
            if error.errno in (errno.ELOOP, errno.ENOTDIR):
                raise UnsafeEntry(
                    f"{_path(parts)!r} is a link or a file, not a directory"
                ) from None
            raise

    def _clear(self, parent: int, parts: Sequence[str]) -> None:
        """Unlink any existing file or symlink at the path."""
        try:
            os.unlink(parts[-1], dir_fd=parent)
        except FileNotFoundError:
            pass
        except IsADirectoryError:
            raise UnsafeEntry(f"{_path(parts)!r} already exists as a directory") from None

    def _check_link(self, parts: Sequence[str], target: str) -> None:
        # Leading ".." components are safe, because the link's ancestors are real directories. A
        # later ".." could follow a symlink and lead anywhere.
        steps = [part for part in target.split("/") if part not in ("", ".")]
        up = 0
        while up < len(steps) and steps[up] == "..":
            up += 1
        escapes = target.startswith("/") or up > len(parts) - 1 or ".." in steps[up:]
        if not target or "\0" in target or escapes:
            text = f"{_path(parts)!r} links to {target!r}, which leads out of the sandbox"
            raise UnsafeEntry(text)


def _path(parts: Sequence[str]) -> str:
    return "/".join(parts)
