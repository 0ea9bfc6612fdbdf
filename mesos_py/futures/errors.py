"""The errors for remote calls that ended before the function returned or raised."""

from __future__ import annotations

from concurrent.futures import CancelledError
from concurrent.futures.process import BrokenProcessPool

from mesos_py.errors import MesosPyError


class CallFailed(MesosPyError):
    """A call did not complete. The message gives the cause."""


class CallCancelled(CallFailed, CancelledError):
    """`ClusterExecutor.cancel` stopped the call after it had started."""


class CallCrashed(CallFailed, BrokenProcessPool):
    """The process that ran the call exited, was killed or ran out of memory."""


class TimeLimitExceeded(CallFailed):
    """The call was killed at its `time_limit`."""


class WorkerLost(CallFailed, BrokenProcessPool):
    """The call's worker was preempted or lost, and the call cannot be retried."""


class NoWorker(CallFailed):
    """No agent could have run a worker for the call within `agent_timeout`."""


class BrokenClusterExecutor(CallFailed, BrokenProcessPool):
    """Workers cannot start, their initializer keeps failing, or the executor was terminated."""


class RemoteTraceback(Exception):
    """The `__cause__` of a call's exception, which shows the traceback in the worker."""
