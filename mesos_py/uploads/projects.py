"""Find a project's folder, and choose which of its files to send."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Callable, Sequence
from functools import reduce
from pathlib import Path, PurePosixPath
from typing import Final

import pathspec

from mesos_py.config import textfiles
from mesos_py.config.document_limits import toml_excess
from mesos_py.errors import InvalidValue
from mesos_py.model import project_files
from mesos_py.model.copy_names import is_added_by_copy
from mesos_py.model.output_paths import Selection
from mesos_py.model.project_files import LOCK, PYPROJECT, REQUIREMENTS, VENV
from mesos_py.uploads.packing import Source, is_environment

FIELD: Final = "project"
_NEVER_SENT: Final = (".git", ".hg", ".svn", "__pycache__", VENV)
# Libraries often keep their lock file out of Git.
_ALWAYS_SENT: Final = (LOCK, PYPROJECT, REQUIREMENTS)
# No file name contains NUL.
_END: Final = "/\0"


def find_root(start: Path) -> Path:
    """Return the folder of the project that contains the absolute path `start`."""
    folders = _up_to_repository(start)
    for names in ((LOCK, REQUIREMENTS), (PYPROJECT,), (".git",)):
        for folder in folders:
            if any(os.path.lexists(folder / name) for name in names):
                return folder
    return start


def _up_to_repository(start: Path) -> list[Path]:
    """Return `start` and the parents that can belong to its project, nearest first."""
    folders = [start]
    for parent in start.parents:
        if os.path.lexists(folders[-1] / ".git") or _holds_home(parent):
            break
        # Anyone could have put a requirements.txt in a folder such as /tmp.
        if (found := parent.stat()).st_uid != start.stat().st_uid or found.st_mode & 0o1000:
            break
        folders.append(parent)
    return folders


def _holds_home(folder: Path) -> bool:
    return Path(os.path.expanduser("~")).resolve().is_relative_to(folder)  # noqa: PTH111


def check(field: str, root: Path, *, installs: bool = True) -> bool:
    """Validate a project, and return whether it has packages to install. Raises InvalidValue."""
    if not os.path.isdir(root):  # noqa: PTH112
        raise InvalidValue(field, str(root), "is not a folder")
    if _holds_home(root.resolve()):
        reason = "would send your whole home directory; put the project in a folder of its own"
        raise InvalidValue(field, str(root), reason)
    if installs and os.path.isfile(pyproject := root / PYPROJECT):  # noqa: PTH113
        # `project_files` also runs inside tasks, where it cannot import these limits.
        text = textfiles.read_bytes(field, pyproject).decode(errors="replace")
        if excess := toml_excess(text):
            raise InvalidValue(field, str(pyproject), excess)
    try:
        return installs and project_files.dependency_file(root) is not None
    except ValueError as error:
        raise InvalidValue(field, str(root), str(error)) from None


def in_place(root: Path, source: Source) -> Source:
    """Give an extra upload from inside the project the same path that it has in the project."""
    # Unlike Path.resolve, this keeps the name of a link.
    path, top = Path(os.path.abspath(source.path)), root.resolve()  # noqa: PTH100
    if "/./" in f"{source.path}/" or not path.is_relative_to(top):
        return source
    return source._replace(name=PurePosixPath(path.relative_to(top).as_posix()))


class Ignored:
    """A test for the paths to leave out of a project. The caller must not enter such folders.

    Files that match the task's `outputs` are left out with a warning, because a task that fails
    would otherwise return an earlier run's results as its own.
    """

    def __init__(self, root: Path, outputs: Sequence[str], warn: Callable[[str], None]) -> None:
        self._given, self._root = root, root.resolve()
        self._outputs, self._warn = Selection(outputs), warn
        self._warned: set[str] = set()
        self._specs: dict[Path, pathspec.GitIgnoreSpec] = {}
        top = _up_to_repository(self._root)[-1]
        self._top = top if os.path.lexists(top / ".git") else self._root
        # A project in an ignored folder is not part of the repository around it.
        if self._is_ignored(self._root, is_folder=True):
            self._top = self._root

    def __call__(self, path: Path) -> bool:
        below = path.relative_to(self._given)
        if str(below) in _ALWAYS_SENT:
            return False
        is_folder = os.path.isdir(path) and not path.is_symlink()  # noqa: PTH112
        is_fetched_log = str(below) in ("stdout", "stderr") and not is_folder
        if path.name in _NEVER_SENT or is_fetched_log or is_environment(path):
            return True
        if is_added_by_copy(path.name) or self._is_ignored(self._root / below, is_folder=is_folder):
            return True
        if is_folder or not (found := reduce(Selection.below, below.parts, self._outputs).matched):
            return False
        if found[0] not in self._warned and not path.name.startswith(".git"):
            self._warned.add(found[0])
            self._warn(f"the output {found[0]!r} is not sent as part of the project")
        return True

    def _is_ignored(self, path: Path, *, is_folder: bool) -> bool:
        # As in Git, the nearest file that has a matching pattern decides.
        for folder in path.parents[: len(path.parts) - len(self._top.parts)]:
            name = path.relative_to(folder).as_posix() + _END + ("d" if is_folder else "f")
            if (verdict := self._spec(folder).check_file(name).include) is not None:
                return verdict
        return False

    def _spec(self, folder: Path) -> pathspec.GitIgnoreSpec:
        if folder not in self._specs:
            lines = [*_lines(folder / ".git/info/exclude"), *_lines(folder / ".gitignore")]
            if folder == self._top:
                home = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")  # noqa: PTH111
                # Git also skips a personal file that it cannot read.
                with contextlib.suppress(InvalidValue):
                    lines[:0] = _lines(Path(home, "git/ignore"))
            try:
                self._specs[folder] = pathspec.GitIgnoreSpec.from_lines(map(_for_one_entry, lines))
            except (ValueError, re.error) as error:
                reason = str(error).replace(repr(_END + "?")[1:-1], "")
                raise InvalidValue(FIELD, str(folder / ".gitignore"), reason) from None
        return self._specs[folder]


def _for_one_entry(line: str) -> str:
    """Rewrite a pattern so that it matches only an entry's own path, followed by _END and its type.

    pathspec applies a folder's pattern to the folder's files too, but Git decides for each entry.
    The results differ after `!`, as with `data/**` and `!data/**/`.
    """
    text = line if line.endswith("\\ ") else line.rstrip(" ")
    body = text.removeprefix("!").removesuffix("/")
    # Git never matches a pattern that ends in a backslash.
    if not body or text.startswith("#") or body.endswith("\\"):
        return ""
    body = body if "/" in body else f"**/{body}"
    body += "/*" * body.endswith("/**")
    return "!" * text.startswith("!") + body + _END + ("d" if text.endswith("/") else "?")


def _lines(path: Path) -> list[str]:
    try:
        text = path.read_text("utf-8-sig", "surrogateescape")
    except FileNotFoundError, NotADirectoryError:
        return []
    except OSError as error:
        raise InvalidValue(FIELD, str(path), f"cannot be read: {error.strerror}") from None
    if "\0" in text:
        raise InvalidValue(FIELD, str(path), "must be saved as UTF-8")
    return text.split("\n")
