"""Measure the outputs in an untrusted sandbox, and remove the rest. No link is ever opened."""

from __future__ import annotations

import contextlib
import glob
import os
import posixpath
import stat
from collections.abc import Callable, Iterator, Sequence
from functools import reduce
from typing import Final

from agent.core.tasks.images import SANDBOX
from agent.isolation.disk.walk import BLOCK
from agent.os_level import sandbox
from mesos_py.model.output_paths import MAX_PATTERNS, Selection
from mesos_py.model.sandbox_archive import MAX_DEPTH

# The outputs are measured on the event loop, which must not stall.
MAX_FILES: Final = 10_000
_LOGS: Final = ("stdout", "stderr", "stdout.[0-9]*", "stderr.[0-9]*")


class TooMany(Exception):
    """A sandbox is too large to measure. The message completes a warning to the user."""


class Survey:
    """A measurement of the outputs and logs of the sandbox at `path`.

    Attributes:
        patterns: The declared patterns, and the targets of links such as `best.pt -> ck/9.pt`.
        sizes: The bytes of each selected inode.
    """

    def __init__(self, path: str, patterns: Sequence[str]) -> None:
        self._path, self._left = path, MAX_FILES
        self.patterns = list(patterns)
        self.sizes: dict[int, int] = {}

    def run(self, fd: int) -> None:
        """Walk the open sandbox. Raises TooMany or OSError."""
        pending = [*self.patterns, *_LOGS]
        while pending:
            known = len(self.patterns)
            self._walk(fd, Selection(pending), ())
            pending = self.patterns[known:]

    def _walk(self, fd: int, selection: Selection, above: tuple[str, ...]) -> None:
        for name in selection.names() or _names(fd):
            self._left -= 1
            if self._left < 0:
                raise TooMany(f"their folders have over {MAX_FILES:,} files")
            if (below := selection.below(name)).includes(is_folder=True):
                with contextlib.suppress(FileNotFoundError):
                    self._visit(fd, below, (*above, name))

    def _visit(self, fd: int, selection: Selection, parts: tuple[str, ...]) -> None:
        found = os.stat(parts[-1], dir_fd=fd, follow_symlinks=False)
        if selection.includes(is_folder=stat.S_ISDIR(found.st_mode)):
            self.sizes[found.st_ino] = found.st_blocks * BLOCK
        if stat.S_ISDIR(found.st_mode) and len(parts) <= MAX_DEPTH:
            with sandbox.closing(sandbox.open_directory(fd, parts[-1:])) as inner:
                self._walk(inner, selection, parts)
        elif stat.S_ISLNK(found.st_mode) and selection.matched:
            self._add_target(posixpath.join(*parts[:-1], os.readlink(parts[-1], dir_fd=fd)))

    def _add_target(self, target: str) -> None:
        path = posixpath.normpath(target).removeprefix(f"{self._path}/").removeprefix(f"{SANDBOX}/")
        parts = path.split("/")
        if parts[0] in ("", ".", "..") or len(parts) > MAX_DEPTH:
            return
        self._left -= len(parts)
        if not reduce(Selection.below, parts, Selection(self.patterns)).matched:
            if len(self.patterns) >= 2 * MAX_PATTERNS:
                raise TooMany("they have too many links, whose targets go with the sandbox")
            self.patterns.append(glob.escape(path))


def _names(fd: int) -> Iterator[str]:
    with os.scandir(fd) as entries:
        yield from (each.name for each in entries)


def trim(fd: int, patterns: Sequence[str], remove: Callable[[int, str], None]) -> None:
    """Call `remove` with the parent and the name of all that is neither an output nor a log."""
    _trim(fd, Selection([*patterns, *_LOGS]), remove)


def _trim(fd: int, selection: Selection, remove: Callable[[int, str], None]) -> None:
    with os.scandir(fd) as entries:
        for entry in entries:
            below = selection.below(entry.name)
            if not below.includes(is_folder=entry.is_dir(follow_symlinks=False)):
                remove(fd, entry.name)
            elif not below.matched:
                with sandbox.closing(sandbox.open_directory(fd, [entry.name])) as inner:
                    _trim(inner, below, remove)
