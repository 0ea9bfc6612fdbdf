"""Make a program's modules importable, even those named like our top-level packages."""

from __future__ import annotations

import ast
import sys
import warnings
import zipfile
from collections.abc import Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from typing import Any, Final

import frameworks
from mesos_py.telemetry import logs

log = logs.get("rdd.modules")

# The directory with our top-level packages: site-packages or a checkout.
ROOT: Final = Path(frameworks.__file__).resolve().parents[1]
# The name under which executors receive the modules beside the script.
BUNDLE: Final = ".script-modules.zip"

# The submitted script; set by the launcher.
script: Path | None = None


def prepend(entries: Sequence[str]) -> None:
    """Put `entries` first on sys.path, and prefer the user's agent, master and frameworks."""
    sys.path[:] = dict.fromkeys([*entries, *sys.path])
    if _FINDER not in sys.meta_path:
        sys.meta_path.insert(0, _FINDER)
    _overlay_frameworks()


def _find(name: str) -> ModuleSpec | None:
    return PathFinder.find_spec(name, [each for each in sys.path if Path(each).resolve() != ROOT])


class _Finder:
    """Finds the user's `agent` and `master` modules ahead of ours.

    Path order is not enough: a directory without __init__.py loses to any regular package.
    """

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return _find(name) if name in ("agent", "master") else None


_FINDER: Final = _Finder()


def _overlay_frameworks() -> None:
    """Share our empty `frameworks` package with the user's module of that name.

    Ours must stay imported.  The user's code runs in its namespace when an attribute is first
    needed, and so never in a program that does not use it.
    """
    namespace = vars(frameworks)
    if "__user_spec__" in namespace or (spec := _find("frameworks")) is None:
        return
    namespace["__user_spec__"] = spec
    frameworks.__path__.extend(spec.submodule_search_locations or ())
    loader: Any = spec.loader

    def load(name: str) -> Any:
        # Libraries probe all modules for special names.
        if name.startswith("__") and name not in ("__all__", "__version__"):
            raise AttributeError(name)
        del namespace["__getattr__"]
        namespace["__file__"] = spec.origin
        exec(loader.get_code("frameworks"), namespace)
        return getattr(frameworks, name)

    if hasattr(loader, "get_code"):
        namespace["__getattr__"] = load


def bundle(main: Path, target: Path) -> bool:
    """Zip the Python sources beside `main` that it imports, directly or not.

    Returns whether there are any.  Imports inside functions count, so the source is parsed.
    """
    directory, pending = main.parent, [main]
    seen = {"pyspark", "mesos_py"}
    if directory == ROOT:
        seen |= {"agent", "master", "frameworks"}
    with zipfile.ZipFile(target, "w", strict_timestamps=False) as archive:
        while pending:
            for name in set(_imports(pending.pop())) - seen:
                seen.add(name)
                candidates = [directory / f"{name}.py", *(directory / name).glob("**/*.py")]
                files = [each.relative_to(directory) for each in candidates if each.is_file()]
                # zipimport needs directory entries to find namespace packages.
                folders = {folder for each in files for folder in each.parents[:-1]}
                for each in sorted({*files, *folders}):
                    try:
                        archive.write(directory / each, each)
                    except OSError as error:
                        log.warning("cannot send module to executors", path=each, error=error)
                pending += [directory / each for each in files]
        return bool(archive.namelist())


def _imports(file: Path) -> Iterator[str]:
    try:
        with warnings.catch_warnings(action="ignore"):
            tree = ast.parse(file.read_bytes())
    except OSError, SyntaxError, ValueError, RecursionError:
        return  # Python reports it if the file is ever imported.
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (each.name.partition(".")[0] for each in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            yield node.module.partition(".")[0]
