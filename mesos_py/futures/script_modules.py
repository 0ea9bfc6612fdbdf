"""Find the program's own modules, which must be sent to workers, and notice edits to them."""

from __future__ import annotations

import dis
import functools
import importlib.util
import inspect
import os
import re
import sys
import threading
import time
from collections.abc import Iterator
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import CodeType
from typing import Final, NamedTuple

from mesos_py.futures import pickling
from mesos_py.futures.wire import WORKER_PACKAGE
from mesos_py.telemetry import logs

log = logs.get("futures")

# Finds import statements much faster than parsing would. At worst, a false match sends an unneeded
# module to the workers.
_IMPORT: Final = re.compile(r"\bfrom[ \t]+(\w*)[\w.]*[ \t]+import\b|\bimport[ \t]+([\w., \t]+)")
_INSTALLATION: Final = Path(__file__).resolve().parents[2]
_OWN_PACKAGES: Final = ("agent", "frameworks", "master")
_NEVER_SENT: Final = ("__main__", "mesos_py", WORKER_PACKAGE, "cloudpickle", "sitecustomize")
_CODE: Final = (".py", ".so")
# The most data that is sent with one package.
_MAX_DATA_MB: Final = 16
# The largest share of the client's time that checking files for edits may take.
_POLLING_SHARE: Final = 0.01


class _Source(NamedTuple):
    """A file of code that was sent: its top-level module, and its modification time and size."""

    module: str
    stamp: tuple[int, int]


class ScriptModules:
    """The local modules that the program has imported or may import. Thread-safe.

    Attributes:
        bundles: The MODULES message of each top-level module. Copy-on-write.
    """

    def __init__(self) -> None:
        self.bundles: dict[str, list[bytes]] = {}
        main = pickling.main_globals()
        script = Path(main.get("__file__") or "").resolve()
        # Notebooks and `python -m` import from the current directory.
        is_module = getattr(main.get("__spec__"), "name", "__main__") != "__main__"
        self._root = script.parent if script.is_file() and not is_module else Path.cwd()
        self._known = set(_NEVER_SENT)
        self._sources: dict[Path, _Source] = {}
        # The spec of each imported local module. A reload replaces the spec.
        self._specs: dict[str, object] = {}
        self._warned: set[_Source] = set()
        self._poll_at_s = 0.0
        self._lock = threading.Lock()
        self._module_count = 0
        self._scanned: set[CodeType | None] = {None}
        if script.is_file():
            self._add(set(_imports(script.read_bytes())))

    def update(self, code: CodeType | None) -> None:
        """Add newly imported modules and those that `code` imports, and replace reloaded ones."""
        with self._lock:
            if len(sys.modules) != self._module_count or code not in self._scanned:
                self._scan(code)
            reloaded = [name for name, spec in self._specs.items() if _spec_of(name) is not spec]
            if reloaded:
                self._specs |= {name: _spec_of(name) for name in reloaded}
                self._add({name.partition(".")[0] for name in reloaded}, again=True)
            if (start_s := time.monotonic()) >= self._poll_at_s:
                self._check_for_edits()
                self._poll_at_s = start_s + min((time.monotonic() - start_s) / _POLLING_SHARE, 1)

    def _scan(self, code: CodeType | None) -> None:
        imported = set(sys.modules.copy())
        self._module_count = len(imported)
        self._scanned.add(code)
        names = {name for name in imported if "." not in name} | set(_names(code))
        # Scan the bytecode of the main module's functions for imports, because a notebook has no
        # source file.
        for each in pickling.main_globals().copy().values():
            if inspect.isfunction(each) and each.__module__ == "__main__":
                names.update(_names(each.__code__))
        self._add(names)
        changed = set()
        for name in imported - self._specs.keys():
            if (top := name.partition(".")[0]) in self.bundles:
                spec = self._specs[name] = _spec_of(name)
                # The file may have been created or edited after its package was read.
                path = Path(getattr(spec, "origin", None) or "")
                if path.suffix in _CODE and self._sources.get(path) != (top, _stamp(path)):
                    changed.add(top)
        self._add(changed, again=True)

    def _check_for_edits(self) -> None:
        edited = {path: each for path, each in self._sources.items() if _stamp(path) != each.stamp}
        if "IPython.extensions.autoreload" in sys.modules:
            # IPython can patch a module's functions without reloading the module.
            self._add({each.module for each in edited.values()}, again=True)
            return
        # Do not send the edit, because saving a file must not change a sweep that is under way.
        for path, source in edited.items():
            if source not in self._warned:
                self._warned.add(source)
                log.warning("calls run an edited module's old code until you reload it", path=path)

    def _add(self, names: set[str], *, again: bool = False) -> None:
        if again and names:
            self._known -= names
            self._sources = {k: v for k, v in self._sources.items() if v.module not in names}
        pending, tried = names - self._known, set()
        while pending:
            tried.add(name := pending.pop())
            files = {}
            for target, path in _files(name, self._places(name)).items():
                if path.suffix in _CODE:
                    self._sources[path] = _Source(name, _stamp(path))
                try:
                    files[target] = path.read_bytes()
                except OSError as error:
                    log.warning("cannot send module to workers", path=path, error=error)
                    continue
                if path.suffix == ".py":
                    pending |= set(_imports(files[target])) - self._known - tried
            if files:
                self.bundles = {**self.bundles, name: pickling.dump((name, files))}

    def _places(self, name: str) -> list[Path]:
        """Return a top-level module's file or directories, unless it is an installed library."""
        try:
            spec = importlib.util.find_spec(name)
        except Exception:
            # Import hooks, and objects that pose as modules, can raise anything.
            return []
        if not isinstance(spec, ModuleSpec):
            return []
        self._known.add(name)
        places = spec.submodule_search_locations or [(spec.has_location and spec.origin) or ""]
        found = [Path(each) for each in places if each and spec.name == name]
        return [each for each in found if self._is_local(name, _resolved(each.parent))]

    def _is_local(self, name: str, directory: Path) -> bool:
        if directory == _INSTALLATION:
            return directory == self._root and name not in _OWN_PACKAGES
        return directory == self._root or not _holds_libraries(directory)


_resolved = functools.cache(Path.resolve)


@functools.cache
def _holds_libraries(directory: Path) -> bool:
    return (
        directory == Path(os.__file__).parent.resolve()
        or bool({"site-packages", "dist-packages", "lib-dynload", "DLLs"} & set(directory.parts))
        or any(directory.glob("*.dist-info"))
    )


def _files(name: str, places: list[Path]) -> dict[str, Path]:
    """Return a top-level module's code and data files, by their path on a worker."""
    found = {}
    for place in reversed(places):
        found[name + "".join(place.suffixes)] = place
        for directory, folders, names in os.walk(place):
            if "pyvenv.cfg" in names:
                folders.clear()
                continue
            folders[:] = [each for each in folders if not each.startswith((".", "__pycache__"))]
            for path in (Path(directory, each) for each in names if not each.startswith(".")):
                found[f"{name}/{path.relative_to(place).as_posix()}"] = path
    # Unlike `Path.is_file`, this function ignores all errors.
    found = {target: path for target, path in found.items() if os.path.isfile(path)}  # noqa: PTH113
    data = sorted((_stamp(v)[1], k) for k, v in found.items() if v.suffix not in _CODE)
    if len(data) == len(found):
        # Any directory can be imported as a namespace package.
        return {}
    room = _MAX_DATA_MB * 2**20
    for size, target in data:
        if (room := room - size) < 0:
            del found[target]
    if room < 0:
        log.warning(
            "a package's largest data files reach workers only if upload= lists the package",
            largest=data[-1][1],
            limit_mb=_MAX_DATA_MB,
        )
    return found


def _spec_of(name: str) -> object:
    return getattr(sys.modules.get(name), "__spec__", None)


def _stamp(path: Path) -> tuple[int, int]:
    try:
        status = path.stat()
    except OSError:
        return 0, 0
    return status.st_mtime_ns, status.st_size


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
