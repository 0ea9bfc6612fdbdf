"""Keep tasks from listing the work directory, and from entering the sandboxes of other users."""

from __future__ import annotations

import contextlib
import os
import stat
from pathlib import Path
from typing import Final

from agent.os_level import sandbox
from agent.volumes import named, store
from mesos_py.errors import InvalidValue

# The directories to make unlistable, each with the number of subdirectory levels to include.
# Sandboxes and volumes lie below those levels.
_PARENT_LEVELS: Final = {
    ".": 0,
    # The six levels are AGENT/frameworks/FRAMEWORK/executors/EXECUTOR/runs.
    "agents": 6,
    store.VOLUMES: 0,
    f"{store.VOLUMES}/{store.ROLES}": 1,
    # The two levels are GENERATION/ROLE.
    f"{store.VOLUMES}/{store.DESTROYED}": 2,
    named.DIRECTORY: 0,
}
# This empty file says that the existing sandboxes and volumes have been closed to their groups.
_MARKER: Final = "isolated"


def hide_ids(work_dir: str) -> None:
    """Stop other users from listing the parent directories of sandboxes and volumes.

    Other users can still enter them. Parent directories that are created later inherit this mode
    (see `sandbox.parent_mode`). Existing sandboxes and volumes are closed to their owners' groups.
    Raises InvalidValue.
    """
    try:
        # Also hide the records of removed sandboxes, which contain framework and task IDs.
        records = Path(work_dir, "sandboxes")
        records.mkdir(exist_ok=True)
        records.chmod(0o700)
        marker = Path(work_dir, _MARKER)
        is_first = not marker.exists()
        for name, levels in _PARENT_LEVELS.items():
            with contextlib.suppress(FileNotFoundError):
                with sandbox.open_root(f"{work_dir}/{name}") as fd:
                    _hide(fd, levels, is_first=is_first and name not in (".", store.VOLUMES))
        marker.touch(0o600)
    except OSError as error:
        reason = f"cannot restrict {error.filename or work_dir}: {error.strerror}"
        raise InvalidValue("--isolate-users", True, reason) from None


def _hide(fd: int, levels: int, *, is_first: bool) -> None:
    mode = stat.S_IMODE(os.fstat(fd).st_mode)
    # A directory's mode is changed last, so if it is already unlistable, so are its subdirectories.
    if not (mode & sandbox.LISTABLE or is_first):
        return
    with os.scandir(fd) as entries:
        found = [each for each in entries if each.is_dir(follow_symlinks=False)]
    for each in found:
        if levels:
            with sandbox.closing(sandbox.open_directory(fd, [each.name])) as child:
                _hide(child, levels - 1, is_first=is_first)
        elif is_first:
            os.chmod(each.name, sandbox.without_group(each.stat().st_mode), dir_fd=fd)
    os.fchmod(fd, mode & ~sandbox.LISTABLE)
