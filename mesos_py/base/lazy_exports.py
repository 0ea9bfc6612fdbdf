"""Let a package export names without importing their modules in advance."""

import importlib
import sys
from importlib.machinery import PathFinder
from typing import Any


def find_export(package: str, name: str, *modules: str) -> Any:
    """Return a submodule, or a name of the package's `__all__` from the first module that has it.

    Call this from the package's `__getattr__`. Raises AttributeError.
    """
    own = sys.modules[package]
    if name in own.__all__:
        for each in modules:
            if hasattr(module := importlib.import_module(f"{package}.{each}"), name):
                return getattr(module, name)
    elif PathFinder.find_spec(name, own.__path__) is not None:
        return importlib.import_module(f"{package}.{name}")
    raise AttributeError(f"module {package!r} has no attribute {name!r}")
