"""Find the modules in the main script's directory that must be sent to workers."""

from __future__ import annotations

import dis
import importlib.util
import inspect
import re
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from types import CodeType
from typing import Final

from mesos_py.futures import pickling
from mesos_py.telemetry import logs

log = logs.get("futures")

# Finds import statements much faster than parsing would. At worst, a false match sends an unneeded
# module to the workers.
_IMPORT: Final = re.compile(r"\bfrom[ \t]+(\w*)[\w.]*[ \t]+import\b|\bimport[ \t]+([\w., \t]+)")
_INSTALLATION: Final = Path(__file__).resolve().parents[2]


class ScriptModules:
    """The local modules that the program has imported or may import. Thread-safe.

    Attributes:
        bundles: Pickled maps from path to content. The list only grows.
    """

    def __init__(self) -> None:
        self.bundles: list[list[bytes]] = []
        main = pickling.main_globals()
        script = Path(main.get("__file__") or "").resolve()
        # Notebooks and `python -m` import from the current directory.
        is_module = getattr(main.get("__spec__"), "name", "__main__") != "__main__"
        self._root = script.parent if script.is_file() and not is_module else Path.cwd()
        self._sent = {"__main__", "mesos_py"}
        if self._root == _INSTALLATION:
            self._sent |= {"agent", "frameworks", "master"}
        self._lock = threading.Lock()
        self._module_count = 0
        self._scanned: set[CodeType | None] = {None}
        if script.is_file():
            self._add(set(_imports(script.read_bytes())))

    def update(self, code: CodeType | None) -> None:
        """Add the modules imported since the last update, and the modules that `code` imports."""
        with self._lock:
            if len(sys.modules) == self._module_count and code in self._scanned:
                return
            names = set(sys.modules.copy())
            self._module_count = len(names)
            self._scanned.add(code)
            # Scan the bytecode of the main module's functions for imports, because a notebook has
            # no source file.
            functions = filter(inspect.isfunction, pickling.main_globals().copy().values())
            for each in (
                code,
                *(function.__code__ for function in functions if function.__module__ == "__main__"),
            ):
                names.update(_names(each))
            self._add(names)

    def _add(self, names: set[str]) -> None:
        try:
            present = {each.name.partition(".")[0] for each in self._root.iterdir()}
        except OSError:
            return
        files = {}
        pending = names & present - self._sent
        while pending:
            name = pending.pop()
            for path in self._files(name):
                self._sent.add(name)
                try:
                    content = files[str(path.relative_to(self._root))] = path.read_bytes()
                except OSError as error:
                    log.warning("cannot send module to workers", path=path, error=error)
                else:
                    pending |= present.intersection(_imports(content)) - self._sent
        if files:
            self.bundles.append(pickling.dump(files))

    def _files(self, name: str) -> list[Path]:
        """Return a top-level module's files, if it is imported from the script's directory."""
        try:
            spec = importlib.util.find_spec(name)
        except (ImportError, ValueError):
            return []
        if spec is None:
            return []
        places = spec.submodule_search_locations or [(spec.has_location and spec.origin) or ""]
        for place in map(Path, filter(None, places)):
            if place.parent.resolve() == self._root:
                path = self._root / place.name
                if not path.is_dir():
                    return [path]
                self._sent.add(name)
                return [each for each in path.rglob("*") if each.suffix in (".py", ".so")]
        return []


def _imports(source: bytes) -> Iterator[str]:
    for package, modules in _IMPORT.findall(source.decode(errors="replace")):
        yield from re.findall(r"(?:^|,)\s*(\w+)", package or modules)


def _names(code: object) -> Iterator[str]:
    """Yield the top-level modules that compiled code imports."""
    if isinstance(code, CodeType):
        for instruction in dis.get_instructions(code):
            if instruction.opname == "IMPORT_NAME":
                yield instruction.argval.partition(".")[0]
        for constant in code.co_consts:
            yield from _names(constant)
