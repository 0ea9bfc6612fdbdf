"""The `Scheduler` callback interface.

It is defined in `driver`, because the interface and the driver refer to each other.
"""

from mesos_py.scheduler.driver import Scheduler, call_name, log

__all__ = ["Scheduler", "call_name", "log"]
