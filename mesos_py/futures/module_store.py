"""The files of the client's own modules on a worker."""

from __future__ import annotations

import importlib.util
import os
import shutil
from importlib.machinery import PathFinder
from pathlib import Path

from mesos_py.futures.wire import DIRECTORY_VARIABLE, MODULES_DIRECTORY


class ModuleStore:
    """A directory that precedes the sandbox and the installed libraries on the import path."""

    def __init__(self, sandbox: Path) -> None:
        self._sandbox = sandbox
        self._directory = sandbox / MODULES_DIRECTORY
        # The files that each module last had.
        self._names: dict[str, set[str]] = {}

    def put(self, name: str, files: dict[str, bytes]) -> bool:
        """Store a top-level module or package. Return whether it replaces an earlier version."""
        if replaces := name in self._names:
            # Remove the bytecode too, because Python overlooks an edit within the same second.
            for each in (name, "__pycache__"):
                shutil.rmtree(self._directory / each, ignore_errors=True)
            for path in self._directory.glob(f"{name}.*"):
                path.unlink()
        root, former = self._root_of(name), self._names.get(name, set())
        self._names[name] = set(files)
        # Prefer an uploaded or installed copy, because the module may need the files around it.
        if root and DIRECTORY_VARIABLE in os.environ and root.is_relative_to(self._sandbox):
            _update(root, files, former)
        elif not (root and _is_equal(root, files)):
            write_files(self._directory, files)
        return replaces

    def _root_of(self, name: str) -> Path | None:
        """Return the directory that has the worker's own copy of a module."""
        spec = PathFinder.find_spec(name, [str(self._sandbox)])
        if spec is None or spec.origin is None:
            spec = importlib.util.find_spec(name) or spec
        if spec is None:
            return None
        place = Path(next(iter(spec.submodule_search_locations or [spec.origin or ""])))
        return place.parent if place.name.partition(".")[0] == name else None


def _is_equal(root: Path, files: dict[str, bytes]) -> bool:
    for path, content in files.items():
        try:
            if (root / path).read_bytes() != content:
                return False
        except OSError:
            if path.endswith(".py"):
                return False
    return True


def _update(root: Path, files: dict[str, bytes], former: set[str]) -> None:
    """Bring a project's copy of a module up to date, but keep the extensions built on this host."""
    for name in former | files.keys():
        path = root / name
        if path.is_file() and (path.suffix == ".so" or path.read_bytes() == files.get(name)):
            continue
        path.unlink(missing_ok=True)
        shutil.rmtree(path.with_name("__pycache__"), ignore_errors=True)
        if name in files:
            write_files(root, {name: files[name]})


def write_files(directory: Path, files: dict[str, bytes]) -> None:
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content)
