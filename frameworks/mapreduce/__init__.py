"""MapReduce for Hadoop Streaming programs and Python functions.

This engine is frozen: it gets fixes, but no new features.

Start jobs with `mesos-py mapreduce run`, or from Python with `run` and `submit`. Functions that run
inside a job can call `count` and `set_status`.

- `cli`, `hadoop` and `client` submit and monitor jobs.
- `tracker` is the framework scheduler, and `core` holds its I/O-free scheduling logic.
- `worker` is the executor that runs task attempts on agents.
- `data` implements input splits, sorting, shuffle and output.
- `model` defines the records that these packages exchange.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from frameworks.mapreduce.api import Job, JobFailed, run, submit
    from frameworks.mapreduce.functions import count, set_status

__all__ = ["Job", "JobFailed", "count", "run", "set_status", "submit"]

_HOMES: Final = {
    "Job": "api",
    "JobFailed": "api",
    "count": "functions",
    "run": "api",
    "set_status": "functions",
    "submit": "api",
}


def __getattr__(name: str) -> Any:
    """Import public names lazily, so that workers do not load the client."""
    if name not in _HOMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(f"{__name__}.{_HOMES[name]}"), name)
