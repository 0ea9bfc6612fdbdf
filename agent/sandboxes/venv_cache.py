"""Limit the size of the users' package caches. `agent.venvs` describes their layout.

A cache is kept or removed as a whole, because only uv knows its structure. While its user has a
task with an environment, only the downloads can go, since the task has its own links to them.

Each user can write to their own cache, so this module follows no links and trusts no content.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import fcntl
import os
import time
from collections.abc import Callable, Collection
from itertools import islice
from pathlib import Path
from typing import Final

from agent import venvs
from agent.isolation.disk.walk import measure_tree
from agent.os_level import sandbox
from agent.os_level.tree_removal import mounted_beneath
from agent.sandboxes.deletions import Deletions
from agent.sharing.stored import Stored

_MAX_IDLE_S: Final = 30 * 86_400.0
_REMEASURE_S: Final = 3600.0
_MAX_LISTED: Final = 10_000
_CONTENTS: Final = (venvs.DOWNLOADS, venvs.INTERPRETERS, venvs.BYTECODE)


def directories(work_dir: Path) -> list[Stored]:
    """Return the users' caches."""
    return [Stored(each) for each in (work_dir / venvs.DIRECTORY).glob("*")]


class VenvCache:
    """The pruner of all users' caches. `prune` and `clear` block.

    `live` returns the sandboxes of the live tasks that have a virtual environment.
    """

    def __init__(
        self, work_dir: Path, max_bytes: int, live: Callable[[], list[Path]], deletions: Deletions
    ) -> None:
        self._work_dir, self._max_bytes = work_dir, max_bytes
        self._live, self._deletions = live, deletions
        # For each cache: when it was measured, its modification time then, and its bytes.
        self._measured: dict[Path, tuple[float, float, int]] = {}

    def recover(self) -> None:
        """Remove the caches that were in use when the host went down. Call before any launch.

        uv does not fsync, so a power failure can leave empty files that uv takes for complete.
        """
        for path, *_ in directories(self._work_dir):
            with contextlib.suppress(OSError), sandbox.open_root(str(path)) as fd:
                names = _names(fd)
                markers = {each for each in names if each.startswith(venvs.UNSYNCED_PREFIX)}
                if markers and venvs.unsynced_marker() not in markers:
                    self._take(path, fd, sorted(names, key=markers.__contains__))

    async def run(self, interval_s: float) -> None:
        """Prune periodically until cancelled."""
        while True:
            await asyncio.sleep(interval_s)
            await asyncio.to_thread(self.prune, time.time())

    def prune(self, now_wall_s: float) -> None:
        """Remove the idle caches that are old, and shrink the largest while above the limit."""
        sizes: dict[Path, int] = {}
        for path, *_ in directories(self._work_dir):
            with contextlib.suppress(OSError):
                # The marker comes and goes with the user's tasks, which sets this time.
                is_old = now_wall_s - path.stat().st_mtime > _MAX_IDLE_S
                self._remove_if_idle(path, but=() if is_old else _CONTENTS)
                sizes[path] = self._size(path, now_wall_s)
        for path in sorted(sizes, key=sizes.__getitem__, reverse=True):
            if sum(sizes.values()) <= self._max_bytes:
                break
            # Another user's running tasks must not cost a user their even part of the limit.
            is_large = sizes[path] > self._max_bytes / sum(map(bool, sizes.values()))
            if is_large and self._shrink(path):
                sizes[path] = self._size(path, now_wall_s)

    def clear(self) -> None:
        """Remove all that live tasks can do without."""
        for each in directories(self._work_dir):
            self._shrink(each.path)

    def _shrink(self, path: Path) -> bool:
        """Remove an idle cache, or the downloads of a mostly unused one. Return whether it did."""
        if self._remove_if_idle(path):
            return True
        with contextlib.suppress(OSError), sandbox.open_root(str(path)) as fd:
            with sandbox.closing(sandbox.open_directory(fd, [venvs.DOWNLOADS])) as downloads:
                stored = measure_tree(downloads).bytes
            shared = measure_tree(fd).bytes - measure_tree(fd, linked_folder=venvs.DOWNLOADS).bytes
            # The next task downloads the shared files again, which must cost less than is freed.
            if stored > 2 * shared:
                # This fails while a task builds its environment.
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
                self._take(path, fd, [venvs.DOWNLOADS])
                return True
        return False

    def _size(self, path: Path, now_wall_s: float) -> int:
        with sandbox.open_root(str(path)) as fd:
            changed_s = os.fstat(fd).st_mtime
            at_s, known_s, size = self._measured.get(path, (0.0, None, 0))
            if known_s != changed_s or not 0 <= now_wall_s - at_s < _REMEASURE_S:
                size = measure_tree(fd).bytes if _names(fd) else 0
                self._measured[path] = now_wall_s, changed_s, size
            return size

    def _is_used(self, fd: int) -> bool:
        for path in self._live():
            with contextlib.suppress(OSError):
                if path.stat().st_uid == os.fstat(fd).st_uid:
                    return True
        return False

    def _remove_if_idle(self, path: Path, but: Collection[str] = ()) -> bool:
        """Empty a cache apart from the names in `but`, and return whether it was idle."""
        with contextlib.suppress(OSError), sandbox.open_root(str(path)) as fd:
            # A task that starts from now on waits for the lock. Only live tasks protect a cache,
            # since the user could hold the lock for ever.
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if self._is_used(fd):
                return False
            due = [each for each in _names(fd) if each not in but]
            if but and venvs.unsynced_marker() in due:
                ctypes.CDLL(None).syncfs(fd)
            self._take(path, fd, due)
            return True
        return False

    def _take(self, path: Path, fd: int, names: list[str]) -> None:
        if names and not mounted_beneath(path):
            self._deletions.remove_now(fd, names)


def _names(fd: int) -> list[str]:
    with os.scandir(fd) as entries:
        return [each.name for each in islice(entries, _MAX_LISTED)]
