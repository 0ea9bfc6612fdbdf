"""The `Executor` callback interface.

It is defined in `driver`, because the interface and the driver refer to each other.
"""

from mesos_py.executor.driver import Executor

__all__ = ["Executor"]
