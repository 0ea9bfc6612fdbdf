"""The temporary directories of a group's tasks, which can run as different users."""

from __future__ import annotations

import contextlib
import threading

from agent.os_level import sandbox, temp_dirs
from agent.os_level.tree_removal import Trash
from agent.os_level.users import User


class MemberTempDirs:
    """Gives each task of a task group a subdirectory of the executor's temporary directory."""

    def __init__(self, work_dir: str, container_id: str) -> None:
        self._work_dir = work_dir
        self._container_id = container_id

    def create(self, task_id: str, user: User) -> dict[str, str]:
        """Create a task's temporary directory, and return its environment variables.

        Raises OSError.
        """
        parts = temp_dirs.parts_of(self._container_id, task_id)
        # Both errors are harmless: the executor may have no temporary directory, or an earlier task
        # with this ID may have left its directory behind.
        with contextlib.suppress(FileNotFoundError, FileExistsError):
            temp_dirs.create(self._work_dir, parts, user)
        return temp_dirs.variables(self._work_dir, parts, user)

    def remove(self, task_id: str) -> None:
        """Delete a task's directory in the background.

        Any files that remain are removed with the executor's directory.
        """
        parts = temp_dirs.parts_of(self._container_id, task_id)
        if temp_dirs.remove_if_empty(self._work_dir, parts):
            return
        above = "/".join((self._work_dir, *parts[:-1]))
        with contextlib.suppress(OSError), sandbox.open_root(above) as root:
            trash = Trash(root, ".trash")
            try:
                temp_dirs.move_to_trash(self._work_dir, parts, trash)
            finally:
                threading.Thread(target=_empty, args=[trash], daemon=True).start()


def _empty(trash: Trash) -> None:
    with contextlib.closing(trash):
        trash.empty_taken()
