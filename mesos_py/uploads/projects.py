"""Find a project's folder, and choose which of its files to send."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Sequence
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Final

from mesos_py.config import textfiles
from mesos_py.config.document_limits import toml_excess
from mesos_py.config.project_folders import enclosing_folders, holds_home, is_repository
from mesos_py.errors import InvalidValue
from mesos_py.model import project_files
from mesos_py.model.copy_names import is_added_by_copy
from mesos_py.model.output_paths import Selection
from mesos_py.model.project_files import LOCK, PYPROJECT, REQUIREMENTS, VENV
from mesos_py.uploads import git
from mesos_py.uploads.packing import Source, is_environment

if TYPE_CHECKING:
    from mesos_py.uploads.ignore_files import IgnoreFiles

FIELD: Final = "project"
_NEVER_SENT: Final = (".git", ".hg", ".svn", "__pycache__")
# Libraries often keep their lock file out of Git.
_ALWAYS_SENT: Final = (LOCK, PYPROJECT, REQUIREMENTS)


def find_root(start: Path) -> Path:
    """Return the folder of the project that contains the absolute path `start`."""
    folders = enclosing_folders(start)
    for names in ((LOCK, REQUIREMENTS), (PYPROJECT,), (".git",)):
        for folder in folders:
            if any(os.path.lexists(folder / name) for name in names):
                return folder
    return start


def check(field: str, root: Path, *, installs: bool = True) -> bool:
    """Validate a project, and return whether it has packages to install. Raises InvalidValue."""
    if not os.path.isdir(root):  # noqa: PTH112
        raise InvalidValue(field, str(root), "is not a folder")
    if holds_home(root.resolve()):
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
    """A test for the paths to leave out of a project.

    The caller must test a folder before its contents, and must not enter a folder that is left out.

    The project is what Git says it is: the tracked files, and the other files that are not ignored.
    A submodule or a nested clone answers for its own files. Whatever else is left out although Git
    tracks it is named in a warning.

    Args:
        root: The project's folder.
        outputs: The task's output patterns. Matching files are left out, because a task that fails
            would otherwise return an earlier run's results as its own.
        warn: Called with each warning.
        mounted: The paths in the sandbox at which the task gets a folder of the agent.
    """

    def __init__(
        self,
        root: Path,
        outputs: Sequence[str],
        warn: Callable[[str], None],
        mounted: Collection[str] = (),
    ) -> None:
        # A project can have 100,000 files, for which strings are several times quicker than Path.
        self._given, self._root = str(root / "_").removesuffix("_"), root.resolve()
        self._warn, self._mounted = warn, set(mounted)
        self._warned: set[str] = set()
        # What the outputs select in each folder, by the folder's path in the project.
        self._outputs = {"": Selection(outputs)}
        # The folders for which Git answers, and the paths that it ignores.
        self._in_git: set[str] = set()
        self._ignored: set[str] = set()
        self._ask_git("")
        top = enclosing_folders(self._root)[-1]
        self._has_submodules = bool(self._in_git) and (top / ".gitmodules").exists()

    def __call__(self, path: Path) -> bool:
        below = str(path).removeprefix(self._given).replace(os.sep, "/")
        if below in _ALWAYS_SENT:
            return False
        parent, _, name = below.rpartition("/")
        is_folder = path.is_dir(follow_symlinks=False)
        if name in _NEVER_SENT or self._is_ignored(parent, below, is_folder=is_folder):
            return True
        if below in self._mounted:
            if not path.is_symlink():
                self._warn(f"{below!r} is not sent, because a mount takes its place")
            return True
        if reason := _obstacle(path, below, is_folder=is_folder):
            if parent in self._in_git and git.is_tracked(self._root / below):
                self._warn(f"{below!r} is not sent although Git tracks it, because {reason}")
            return True
        selection = self._outputs[parent].below(name)
        if is_folder:
            self._outputs[below] = selection
            self._enter(parent, below)
            return False
        if not (found := selection.matched):
            return False
        if found[0] not in self._warned and not name.startswith(".git"):
            self._warned.add(found[0])
            self._warn(f"the output {found[0]!r} is not sent as part of the project")
        return True

    def _enter(self, parent: str, below: str) -> None:
        folder = self._root / below
        if is_repository(folder):
            self._ask_git(below)
        elif parent in self._in_git:
            self._in_git.add(below)
            if self._has_submodules and not any(folder.glob("*")) and git.is_tracked(folder):
                remedy = "run `git submodule update --init --recursive`"
                self._warn(f"the submodule {below!r} is empty; {remedy}")

    def _ask_git(self, below: str) -> None:
        if (status := git.status_of(self._root / below)) is not None:
            self._in_git.add(below)
            self._ignored.update(each.relative_to(self._root).as_posix() for each in status.ignored)

    def _is_ignored(self, parent: str, below: str, *, is_folder: bool) -> bool:
        if parent in self._in_git:
            return below in self._ignored
        return self._ignore_files.match(self._root / below, is_folder=is_folder)

    @cached_property
    def _ignore_files(self) -> IgnoreFiles:
        from mesos_py.uploads.ignore_files import IgnoreFiles

        return IgnoreFiles(self._root)


def _obstacle(path: Path, below: str, *, is_folder: bool) -> str:
    """Return why a path cannot be part of a project, or ""."""
    if path.name == VENV or ((is_folder or path.is_symlink()) and is_environment(path)):
        return "an environment works only on this machine"
    if below in ("stdout", "stderr") and not is_folder:
        return "it would replace the task's log"
    return "`mesos-py cp` made it" if is_added_by_copy(path.name) else ""
