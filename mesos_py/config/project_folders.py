"""The folders in which a project and its settings are looked for."""

from __future__ import annotations

import os
from pathlib import Path


def enclosing_folders(start: Path) -> list[Path]:
    """Return `start` and the parents that can belong to its project, nearest first."""
    folders = [start]
    for parent in start.parents:
        if is_repository(folders[-1]) or holds_home(parent):
            break
        # Anyone could have put a requirements.txt in a folder such as /tmp.
        if (found := parent.stat()).st_uid != start.stat().st_uid or found.st_mode & 0o1000:
            break
        folders.append(parent)
    return folders


def is_repository(folder: Path) -> bool:
    """Return whether a folder is the top of a Git repository, worktree or submodule."""
    return os.path.lexists(folder / ".git")


def holds_home(folder: Path) -> bool:
    """Return whether a folder is the user's home directory, or contains it."""
    return Path(os.path.expanduser("~")).resolve().is_relative_to(folder)  # noqa: PTH111
