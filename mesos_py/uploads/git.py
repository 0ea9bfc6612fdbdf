"""Ask Git which files of a folder it ignores, and which commit the folder is at."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import Final, NamedTuple

from mesos_py.config.project_folders import enclosing_folders, is_repository
from mesos_py.errors import InvalidValue

# In a Git hook, these variables would point Git at another repository than the folder's.
_OF_HOOKS: Final = ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_COMMON_DIR")
_STATUS: Final = ("status", "--porcelain=v2", "-z", "--branch", "--no-renames")
_COMMIT: Final = "# branch.oid "


class Status(NamedTuple):
    """The state of a folder in a repository.

    Attributes:
        commit: The ID of the commit that is checked out, or "" before the first commit.
        is_changed: Whether the folder has changed files, or new files that are not ignored.
        ignored: The ignored files and folders, as absolute paths. None is tracked by Git.
    """

    commit: str
    is_changed: bool
    ignored: frozenset[Path]


def status_of(folder: Path) -> Status | None:
    """Return the state of a resolved folder, or None if no repository has the folder.

    Raises InvalidValue if Git is missing or cannot read the repository.
    """
    if not is_repository(top := enclosing_folders(folder)[-1]):
        return None
    # The user's settings must not hide new files, or the changes in a submodule.
    shown = "--untracked-files=normal", "--ignore-submodules=none", "--ignored=matching"
    entries = _git(folder, *_STATUS, *shown, ".")
    ignored = frozenset(top / each[2:] for each in entries if each.startswith("! "))
    if not ignored.isdisjoint((folder, *folder.parents)):
        return None
    commit = next(each.removeprefix(_COMMIT) for each in entries if each.startswith(_COMMIT))
    is_changed = any(each[0] not in "#!" for each in entries)
    return Status("" if commit == "(initial)" else commit, is_changed, ignored)


def origin_of(folder: Path) -> dict[str, object] | None:
    """Return the `git` key of a submission whose code is in `folder`. Raises InvalidValue."""
    status = status_of(folder.resolve())
    if status is None or not status.commit:
        return None
    return {"commit": status.commit, "changed": status.is_changed}


def origin_around(folder: Path) -> dict[str, object] | None:
    """Like `origin_of`, but for the whole repository of code that is not sent as a project.

    Git does not choose such a run's files, so the run must not depend on Git.
    """
    try:
        return origin_of(enclosing_folders(folder.resolve())[-1])
    except InvalidValue, OSError:
        return None


def is_tracked(path: Path) -> bool:
    """Return whether Git tracks a file, or anything in a folder. Raises InvalidValue."""
    return bool(_git(path.parent, "ls-files", "-z", "--", path.name))


def _git(folder: Path, *words: str) -> list[str]:
    argv = ["git", "--no-optional-locks", "--literal-pathspecs", *words]
    env = {name: value for name, value in os.environ.items() if name not in _OF_HOOKS}
    # Git would pass over a damaged repository, and answer for one around it.
    env["GIT_CEILING_DIRECTORIES"] = str(enclosing_folders(folder)[-1].parent)
    try:
        ended = subprocess.run(
            argv, cwd=folder, env=env, stdin=subprocess.DEVNULL, capture_output=True, check=True
        )
    except OSError as error:
        problem = f"cannot run git: {error.strerror}"
    except subprocess.CalledProcessError as error:
        problem = " ".join(os.fsdecode(error.stderr).split())
    else:
        return os.fsdecode(ended.stdout).split("\0")[:-1]
    raise InvalidValue(
        "project", str(folder), f"is in a Git repository that cannot be read: {problem}"
    )
