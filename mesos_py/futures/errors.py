"""The errors for remote calls that ended before the function returned or raised."""

from __future__ import annotations

from concurrent.futures import BrokenExecutor

from mesos_py.errors import MesosPyError


class CallFailed(MesosPyError):
    """A call did not complete. The message gives the cause."""


class CallCrashed(CallFailed):
    """The process that ran the call exited, was killed or ran out of memory."""


class TimeLimitExceeded(CallFailed):
    """The call was killed at its `time_limit`."""


class WorkerLost(CallFailed):
    """The call's worker was preempted or lost, and the call cannot be retried."""


class NoWorker(CallFailed):
    """No agent could have run a worker for the call within `agent_timeout`."""


class BrokenClusterExecutor(CallFailed, BrokenExecutor):
    """Workers cannot start, their initializer failed, or the executor was terminated."""


class RemoteTraceback(Exception):
    """The `__cause__` of a call's exception, which shows the traceback in the worker."""
