"""Resource quantities: parsing, arithmetic, reservations and volumes.

The names of `vector` are re-exported lazily, so that importing a sibling module stays cheap.
"""

import importlib
from importlib.machinery import PathFinder
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from mesos_py.resources.vector import *  # noqa: F403
else:

    def __getattr__(name: str) -> object:
        # `from package import submodule` also lands here, possibly while `vector` is loading.
        if PathFinder.find_spec(name, __path__) is not None:  # noqa: F405
            return importlib.import_module(f"{__name__}.{name}")
        return getattr(importlib.import_module(f"{__name__}.vector"), name)
