"""Delete directories in one thread per tenant, so that a huge tree delays only its owner."""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import Future, wait
from functools import partial
from pathlib import Path
from typing import Final

from agent.os_level import sandbox, temp_dirs
from agent.os_level.tree_removal import Trash
from agent.sandboxes.inventory import Size
from agent.sharing.threads import TenantThreads
from mesos_py.telemetry import logs

log = logs.get("agent.sandboxes")

TRASH: Final = "trash"
_NO_TENANT: Final = -1
_MAX_PROBLEMS_LOGGED: Final = 5


class Deletions:
    """The deletions in progress in a work directory. Thread-safe."""

    def __init__(self, work_dir: str) -> None:
        self._work_dir = work_dir
        self._threads = TenantThreads("sandbox-removal")
        self._lock = threading.Lock()
        # The disk space that each deletion will free, or None if that is unknown.
        self._pending: dict[Future[None], Size | None] = {}
        self._slow: set[Future[None]] = set()

    def pending(self) -> list[Size | None]:
        """Return the disk space that each unfinished deletion will free, or None if unknown."""
        with self._lock:
            return [size for done, size in self._pending.items() if not done.done()]

    def wait(self, patience_s: float | None) -> None:
        """Wait for the running deletions, skipping any on which an earlier call timed out."""
        with self._lock:
            pending = set(self._pending)
        self._slow &= pending
        self._slow |= wait(pending - self._slow, patience_s).not_done

    def open_trash(self) -> Trash:
        with sandbox.open_root(self._work_dir) as root:
            return Trash(root, TRASH)

    def empty(self, uid: int, trash: Trash, size: Size | None) -> None:
        """Delete the contents of `trash` in the tenant's thread, then close `trash`."""

        def work() -> list[OSError]:
            with contextlib.closing(trash):
                return trash.empty_taken()

        self._submit(uid, work, size)

    def remove_now(self, parent: int, names: Iterable[str]) -> None:
        """Move entries out of an open folder, and delete them in the thread of its owner."""
        trash = self.open_trash()
        try:
            for name in names:
                trash.take(parent, name)
        finally:
            self.empty(os.fstat(parent).st_uid, trash, None)

    def remove_with(self, uid: int, take: Callable[[Trash], None]) -> None:
        """Call `take` in the tenant's thread, and delete what it moves to the trash."""

        def work() -> list[OSError]:
            with contextlib.closing(self.open_trash()) as trash:
                take(trash)
                return trash.empty_taken()

        self._submit(uid, work, None)

    def empty_leftovers(self) -> None:
        """Delete what an earlier run of the agent or a failed deletion left in the trash."""

        def work() -> list[OSError]:
            with contextlib.closing(self.open_trash()) as trash:
                return trash.empty()

        if not self.pending():
            self._submit(_NO_TENANT, work, None)

    def remove_temporary(self, parts: tuple[str, ...]) -> None:
        """Delete a temporary directory, if it exists. A failure is retried at agent restart."""
        if not temp_dirs.remove_if_empty(self._work_dir, parts):
            try:
                uid = Path(self._work_dir, *parts).lstat().st_uid
                self.remove_with(uid, partial(temp_dirs.move_to_trash, self._work_dir, parts))
            except (OSError, RuntimeError) as error:
                log.warning("failed to remove temporary directory", error=error)

    def _submit(self, uid: int, work: Callable[[], list[OSError]], size: Size | None) -> None:
        def run() -> None:
            try:
                problems = work()
            except OSError as failure:
                problems = [failure]
            for error in problems[:_MAX_PROBLEMS_LOGGED]:
                log.warning("failed to remove sandbox file", error=error, in_all=len(problems))

        with self._lock:
            done = self._threads.submit(uid, run)
            self._pending[done] = size
        done.add_done_callback(self._forget)

    def _forget(self, done: Future[None]) -> None:
        with self._lock:
            del self._pending[done]
