"""The files of the client's own modules on a worker."""

from __future__ import annotations

import importlib.util
import shutil
from importlib.machinery import PathFinder
from pathlib import Path

from mesos_py.futures.wire import MODULES_DIRECTORY


class ModuleStore:
    """A directory that precedes the sandbox and the installed libraries on the import path."""

    def __init__(self, sandbox: Path) -> None:
        self._sandbox = sandbox
        self._directory = sandbox / MODULES_DIRECTORY
        self._names: set[str] = set()

    def put(self, name: str, files: dict[str, bytes]) -> bool:
        """Store a top-level module or package. Return whether it replaces an earlier version."""
        if replaces := name in self._names:
            # Remove the bytecode too, because Python overlooks an edit within the same second.
            for each in (name, "__pycache__"):
                shutil.rmtree(self._directory / each, ignore_errors=True)
            for path in self._directory.glob(f"{name}.*"):
                path.unlink()
        self._names.add(name)
        # Prefer an uploaded or installed copy, because the module may need the files around it.
        if not self._has_equal_copy(name, files):
            write_files(self._directory, files)
        return replaces

    def _has_equal_copy(self, name: str, files: dict[str, bytes]) -> bool:
        spec = PathFinder.find_spec(name, [str(self._sandbox)])
        if spec is None or spec.origin is None:
            spec = importlib.util.find_spec(name) or spec
        if spec is None:
            return False
        root = Path(next(iter(spec.submodule_search_locations or [spec.origin or ""]))).parent
        for path, content in files.items():
            try:
                if (root / path).read_bytes() != content:
                    return False
            except OSError:
                if path.endswith(".py"):
                    return False
        return True


def write_files(directory: Path, files: dict[str, bytes]) -> None:
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content)
