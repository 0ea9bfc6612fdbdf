"""Keep tasks from listing the framework, task and volume IDs in the work directory."""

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


def hide_ids(work_dir: str) -> None:
    """Stop other users from listing the parent directories of sandboxes and volumes.

    Other users can still enter them. Parent directories that are created later inherit this mode
    (see `sandbox.parent_mode`). Raises InvalidValue.
    """
    try:
        # Also hide the records of removed sandboxes, which contain framework and task IDs.
        records = Path(work_dir, "sandboxes")
        records.mkdir(exist_ok=True)
        records.chmod(0o700)
        for name, levels in _PARENT_LEVELS.items():
            with contextlib.suppress(FileNotFoundError):
                with sandbox.open_root(f"{work_dir}/{name}") as fd:
                    _hide(fd, levels)
    except OSError as error:
        reason = f"cannot restrict {error.filename or work_dir}: {error.strerror}"
        raise InvalidValue("--isolate-users", True, reason) from None


def _hide(fd: int, levels: int) -> None:
    mode = stat.S_IMODE(os.fstat(fd).st_mode)
    # A directory's mode is changed last, so if it is already unlistable, so are its subdirectories.
    if not mode & sandbox.LISTABLE:
        return
    if levels:
        with os.scandir(fd) as entries:
            names = [each.name for each in entries if each.is_dir(follow_symlinks=False)]
        for name in names:
            with sandbox.closing(sandbox.open_directory(fd, [name])) as child:
                _hide(child, levels - 1)
    os.fchmod(fd, mode & ~sandbox.LISTABLE)
