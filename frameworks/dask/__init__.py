"""A Dask cluster whose workers are mesos-py tasks. See docs/reference/engines/dask.md."""

from __future__ import annotations

import importlib.util
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from frameworks.dask.cluster import MesosCluster

__all__ = ["MesosCluster"]


def __getattr__(name: str) -> object:
    # Lazy, because workers import this package and do not need the scheduler SDK.
    if name != "MesosCluster":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    if importlib.util.find_spec("distributed") is None:
        from frameworks.dask.worker import NOT_INSTALLED

        raise ImportError(NOT_INSTALLED, name="distributed")
    from frameworks.dask.cluster import MesosCluster

    return MesosCluster
