"""The scheduler API: callback interface, driver and asyncio client."""

from typing import TYPE_CHECKING, Any

from mesos_py.base.lazy_exports import find_export

if TYPE_CHECKING:
    from mesos_py.scheduler.aio import SchedulerClient
    from mesos_py.scheduler.api import Scheduler
    from mesos_py.scheduler.calls import SchedulerCalls
    from mesos_py.scheduler.driver import SchedulerDriver
    from mesos_py.scheduler.session import Disconnected

__all__ = ["Disconnected", "Scheduler", "SchedulerCalls", "SchedulerClient", "SchedulerDriver"]


def __getattr__(name: str) -> Any:
    # Import lazily, so that this package's pure modules do not load gRPC and asyncio.
    return find_export(__name__, name, "session", "calls", "aio", "driver")
