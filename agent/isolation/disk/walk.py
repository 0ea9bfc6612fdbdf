"""An equivalent of `du` for untrusted directory trees.

The tree may change during the walk, so it uses directory descriptors, follows no symlinks and stays
on one filesystem. The number of open descriptors is bounded at any depth.
"""

from __future__ import annotations

import os
import stat
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK
# The unit of st_blocks, regardless of the filesystem's block size.
BLOCK: Final = 512
# Number of ancestors kept open. Others are reopened through "..".
MAX_OPEN: Final = 32


@dataclass(frozen=True)
class DiskUsage:
    """Disk usage of a tree, excluding `skipped` directories that were moved or unreadable."""

    bytes: int
    skipped: int
    inodes: int


class Stopped(Exception):
    """The walk was cancelled."""


def measure_tree(
    root: int,
    stopped: Callable[[], bool] = lambda: False,
    counted: set[int] | None = None,
    linked_folder: str = "",
) -> DiskUsage:
    """Return the disk usage of the open directory `root`, counting hard links once.

    The inodes in `counted` are skipped. Each hard-linked inode that the walk finds is added to
    `counted`. Raises Stopped once `stopped` returns True, and OSError if `root` is unreadable.

    A file in `linked_folder`, which is a name in `root`, counts only if all its links are there.
    """
    return _Walk(root, stopped, set() if counted is None else counted, linked_folder).run()


@dataclass(slots=True)
class _Level:
    """A directory on the walk's current path."""

    # -1 if closed.
    fd: int
    inode: int
    # Subdirectories still to visit.
    names: list[str] = field(default_factory=list)
    is_in_linked_folder: bool = False


class _Walk:
    def __init__(
        self, root: int, stopped: Callable[[], bool], counted: set[int], linked_folder: str
    ) -> None:
        self._root = root
        self._stopped = stopped
        found = os.fstat(root)
        self._device = found.st_dev
        self._inode = found.st_ino
        self._blocks = found.st_blocks
        self._skipped = 0
        self._inodes = 1
        self._counted = counted
        self._linked_folder = linked_folder
        # How many links to each inode the linked folder has.
        self._links = Counter[int]()
        self._path: list[_Level] = []

    def run(self) -> DiskUsage:
        top = _Level(os.dup(self._root), self._inode)
        self._path.append(top)
        try:
            self._list(top)
            while self._path:
                if self._path[-1].names:
                    self._enter(self._path[-1])
                else:
                    self._leave()
        finally:
            for level in self._path:
                _close(level)
        return DiskUsage(self._blocks * BLOCK, self._skipped, self._inodes)

    def _enter(self, parent: _Level) -> None:
        if self._stopped():
            raise Stopped
        name = parent.names.pop()
        try:
            fd = os.open(name, _DIRECTORY, dir_fd=parent.fd)
        except FileNotFoundError, NotADirectoryError:
            return  # deleted or replaced
        except OSError:
            self._skipped += 1
            return
        is_linked_folder = len(self._path) == 1 and name == self._linked_folder
        level = _Level(fd, 0, is_in_linked_folder=is_linked_folder or parent.is_in_linked_folder)
        self._path.append(level)
        found = os.fstat(fd)
        level.inode = found.st_ino
        if found.st_dev != self._device:
            return  # mounted since it was listed
        try:
            self._list(level)
        except OSError:
            self._skipped += 1
        far = len(self._path) - 1 - MAX_OPEN
        if far > 0:  # keep the root open as a fallback
            _close(self._path[far])

    def _leave(self) -> None:
        """Return to the parent directory, reopening it if necessary."""
        level = self._path.pop()
        try:
            if self._path and self._path[-1].fd < 0:
                self._reopen(self._path[-1], level.fd)
        finally:
            _close(level)

    def _reopen(self, parent: _Level, below: int) -> None:
        try:
            fd = os.open("..", _DIRECTORY, dir_fd=below)
        except OSError:
            fd = -1
        if fd >= 0:
            found = os.fstat(fd)
            if (found.st_dev, found.st_ino) == (self._device, parent.inode):
                parent.fd = fd
                return
            os.close(fd)
        # The directory was moved, so ".." could lead out of the tree.
        while self._path[-1].fd < 0:
            self._skipped += len(self._path.pop().names)

    def _list(self, level: _Level) -> None:
        """Add up a directory's entries and queue its subdirectories."""
        with os.scandir(level.fd) as entries:
            for entry in entries:
                try:
                    found = entry.stat(follow_symlinks=False)
                except OSError:
                    continue  # deleted
                if found.st_dev != self._device:
                    continue  # a mount point
                if stat.S_ISDIR(found.st_mode):
                    level.names.append(entry.name)
                elif found.st_ino in self._counted:
                    continue
                elif found.st_nlink > 1:
                    if level.is_in_linked_folder:
                        self._links[found.st_ino] += 1
                        if self._links[found.st_ino] < found.st_nlink:
                            continue
                    self._counted.add(found.st_ino)
                self._inodes += 1
                self._blocks += found.st_blocks


def _close(level: _Level) -> None:
    if level.fd >= 0:
        os.close(level.fd)
        level.fd = -1
