"""Limit the size of the cached virtual environments. `agent.venvs` describes their layout.

Each user can write to their own cache, so this module follows no links and trusts no content.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import time
from collections.abc import Callable, Container
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from agent import venvs
from agent.isolation.disk.walk import measure_tree
from agent.os_level import sandbox
from agent.os_level.tree_removal import mounted_beneath
from agent.sandboxes.deletions import Deletions
from agent.sharing.stored import Stored

_MAX_IDLE_S: Final = 30 * 86_400.0
_REMEASURE_S: Final = 3600.0
_MAX_LISTED: Final = 10_000


class _Contents(NamedTuple):
    """One user's cache.

    Attributes:
        folders: The time of each folder's last use, with the most valuable folder first.
        used: The folders that live tasks need.
        litter: Lock files, and the links of ended tasks.
    """

    folders: dict[str, float]
    used: set[str]
    litter: list[str]


def directories(work_dir: Path) -> list[Stored]:
    """Return the users' caches."""
    return [Stored(each) for each in (work_dir / venvs.DIRECTORY).glob("*")]


class VenvCache:
    """The pruner of all users' environments. `prune` and `clear` block.

    `live` returns the sandboxes of the live tasks that have a virtual environment.
    """

    def __init__(
        self, work_dir: Path, max_bytes: int, live: Callable[[], list[Path]], deletions: Deletions
    ) -> None:
        self._work_dir, self._max_bytes = work_dir, max_bytes
        self._live, self._deletions = live, deletions
        self._measured: dict[Path, tuple[float, dict[str, int]]] = {}

    async def run(self, interval_s: float) -> None:
        """Prune periodically until cancelled."""
        while True:
            await asyncio.sleep(interval_s)
            await asyncio.to_thread(self.prune, time.time())

    def prune(self, now_wall_s: float) -> None:
        """Remove old environments, and those above the limit from the users who store the most."""
        sizes: dict[Path, dict[str, int]] = {}
        unused: dict[Path, list[str]] = {}
        for path, *_ in directories(self._work_dir):
            with contextlib.suppress(OSError), sandbox.open_root(str(path)) as fd:
                found = self._list(fd)
                sizes[path] = self._sizes(path, fd, found, now_wall_s)
                unused[path] = [each for each in found.folders if each not in found.used]
                while unused[path] and now_wall_s - found.folders[unused[path][-1]] > _MAX_IDLE_S:
                    del sizes[path][unused[path].pop()]
        totals = {path: sum(own.values()) for path, own in sizes.items()}
        while sum(totals.values()) > self._max_bytes and any(unused.values()):
            path = max(filter(unused.__getitem__, unused), key=totals.__getitem__)
            # Another user's running tasks must not cost a user their even part of the cache.
            if totals[path] <= self._max_bytes / sum(map(bool, totals.values())):
                break
            totals[path] -= sizes[path].pop(unused[path].pop())
        for path, left in sizes.items():
            self._remove(path, self._measured[path][1].keys() - left.keys())

    def clear(self) -> None:
        """Remove everything that no live task uses."""
        for each in directories(self._work_dir):
            self._remove(each.path, None)

    def _tasks_of(self, fd: int) -> set[str]:
        found, uid = set(), os.fstat(fd).st_uid
        for path in self._live():
            with contextlib.suppress(OSError):
                if path.stat().st_uid == uid:
                    found.add(path.name)
        return found

    def _list(self, fd: int) -> _Contents:
        tasks, times, used, litter = self._tasks_of(fd), {}, set(), []
        for name in tasks:
            with contextlib.suppress(OSError):
                used |= {os.readlink(name, dir_fd=fd), venvs.INTERPRETERS}
        with os.scandir(fd) as entries:
            for each in islice(entries, _MAX_LISTED):
                if each.is_dir(follow_symlinks=False):
                    times[each.name] = each.stat(follow_symlinks=False).st_mtime
                elif each.name not in tasks:
                    litter.append(each.name)

        # Environments need their interpreters, but only hard-link the downloads.
        def rank(name: str) -> tuple[object, ...]:
            return (
                name != venvs.INTERPRETERS,
                name not in used,
                name == venvs.DOWNLOADS,
                -times[name],
            )

        return _Contents({name: times[name] for name in sorted(times, key=rank)}, used, litter)

    def _sizes(self, path: Path, fd: int, found: _Contents, now_wall_s: float) -> dict[str, int]:
        """Return the bytes that each folder adds to the more valuable ones."""
        at_s, sizes = self._measured.get(path, (0.0, {}))
        if list(sizes) != list(found.folders) or not 0 <= now_wall_s - at_s < _REMEASURE_S:
            # While a set-up step runs, the sizes may still grow.
            at_s, sizes, counted = now_wall_s * _try_lock(fd), {}, set[int]()
            fcntl.flock(fd, fcntl.LOCK_UN)
            for name in found.folders:
                with sandbox.closing(sandbox.open_directory(fd, [name])) as folder:
                    sizes[name] = measure_tree(folder, counted=counted).bytes
        self._measured[path] = at_s, sizes
        return dict(sizes)

    def _remove(self, path: Path, chosen: Container[str] | None) -> None:
        """Remove the chosen folders, or all folders, unless a task has begun to use them."""
        with contextlib.suppress(OSError), sandbox.open_root(str(path)) as fd:
            if not _try_lock(fd) and self._tasks_of(fd):
                return
            found = self._list(fd)
            due = [x for x in found.folders.keys() - found.used if chosen is None or x in chosen]
            if (due or found.litter) and not mounted_beneath(path):
                trash = self._deletions.open_trash()
                try:
                    for name in (*due, *found.litter):
                        trash.take(fd, name)
                finally:
                    self._deletions.empty(os.fstat(fd).st_uid, trash, None)


def _try_lock(fd: int) -> bool:
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
