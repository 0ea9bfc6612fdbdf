"""The scheduler API: callback interface, driver and asyncio client."""

import importlib
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from mesos_py.scheduler.aio import SchedulerClient
    from mesos_py.scheduler.api import Scheduler
    from mesos_py.scheduler.calls import SchedulerCalls
    from mesos_py.scheduler.driver import SchedulerDriver
    from mesos_py.scheduler.session import Disconnected

__all__ = ["Disconnected", "Scheduler", "SchedulerCalls", "SchedulerClient", "SchedulerDriver"]


def __getattr__(name: str) -> Any:
    # Import lazily, so that this package's pure modules do not load gRPC and asyncio.
    for part in ("session", "calls", "aio", "driver") if name in __all__ else ():
        if hasattr(module := importlib.import_module(f"{__name__}.{part}"), name):
            return getattr(module, name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
