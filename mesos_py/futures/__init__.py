"""Run Python functions on the cluster through `concurrent.futures` or joblib.

Exports are imported lazily, so that the errors can be imported without gRPC or cloudpickle.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from mesos_py.futures.errors import (
        BrokenClusterExecutor,
        CallCancelled,
        CallCrashed,
        CallFailed,
        NoWorker,
        TimeLimitExceeded,
        WorkerLost,
    )
    from mesos_py.futures.executor import ClusterExecutor
    from mesos_py.futures.registration import register_joblib

_MODULES: Final = {"ClusterExecutor": "executor", "register_joblib": "registration"}


def __getattr__(name: str) -> Any:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    try:
        return getattr(importlib.import_module(f"{__name__}.{_MODULES.get(name, 'errors')}"), name)
    except ModuleNotFoundError as error:
        error.add_note("Install the futures extra: pip install 'mesos-py[futures]'")
        raise


__all__ = [
    "BrokenClusterExecutor",
    "CallCancelled",
    "CallCrashed",
    "CallFailed",
    "ClusterExecutor",
    "NoWorker",
    "TimeLimitExceeded",
    "WorkerLost",
    "register_joblib",
]
