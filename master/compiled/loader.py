"""Make this process import the compiled modules instead of their source."""

from __future__ import annotations

import importlib
import sys
from functools import cache
from importlib.machinery import ModuleSpec
from importlib.metadata import entry_points
from importlib.util import spec_from_file_location
from pathlib import Path
from typing import Final

from master.compiled import manifest
from mesos_py.errors import InvalidValue

# Third-party plug-ins in these entry point groups require the uncompiled master. They may subclass,
# monkey-patch or pass loosely typed values, which mypyc-compiled code does not allow.
_PLUGIN_GROUPS: Final = ("mesos_py.allocators", "mesos_py.victims")


class _Finder:
    def find_spec(self, name: str, path: object, target: object = None) -> ModuleSpec | None:
        return spec_from_file_location(name, _stub(name)) if name in manifest.MODULES else None


@cache
def activate() -> str:
    """Enable the compiled modules if possible. Return "" on success, or else the reason.

    Only the first call has an effect, and it must precede the first import of these modules.
    """
    try:
        if manifest.setting() is False:
            return f"{manifest.VARIABLE} is 0"
    except InvalidValue as error:
        return error.message
    problem = manifest.problem() or _conflict() or _load_library()
    if not problem:
        sys.meta_path.insert(0, _Finder())
    return problem


def check() -> None:
    """Raise InvalidValue if MESOS_PY_COMPILED is invalid, or requires an unavailable build."""
    if manifest.setting() and (problem := activate()):
        raise InvalidValue(manifest.VARIABLE, "1", f"requires the compiled master, but {problem}")


def _stub(name: str) -> Path:
    return manifest.DIRECTORY / f"{name}{manifest.SUFFIX}"


def _conflict() -> str:
    if imported := sorted(manifest.MODULES.intersection(sys.modules)):
        return f"{imported[0]} was imported before the master started"
    installed = entry_points()
    for group in _PLUGIN_GROUPS:
        for entry in installed.select(group=group):
            if entry.dist is None or entry.dist.name != "mesos-py":
                return f"the plug-in {entry.name!r} is installed"
    return ""


def _load_library() -> str:
    try:
        for name in manifest.MODULES:
            _stub(name).stat()
        importlib.import_module(f"{manifest.GROUP}__mypyc")
    except (ImportError, OSError) as error:
        # For example, the wheel was built on a host with a newer C library.
        return f"the compiled modules cannot be loaded: {error}"
    return ""
