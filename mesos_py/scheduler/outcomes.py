"""Classification of the status update that ends a task."""

from __future__ import annotations

from typing import Final

from mesos_py.base.exit_codes import Exit, of_signal
from mesos_py.errors import FrameworkRemoved
from mesos_py.model.task_states import (
    TASK_DROPPED,
    TASK_ERROR,
    TASK_FAILED,
    TASK_FINISHED,
    TASK_GONE,
    TASK_GONE_BY_OPERATOR,
    TASK_KILLED,
    TASK_LOST,
    TASK_UNKNOWN,
    TASK_UNREACHABLE,
    is_preempted,
    is_terminal,
    short_name,
)
from mesos_py.v1.types_pb2 import TaskStatus

_SIGTERM: Final = 15

# States in which the agent, and any output that the task left on it, is unavailable.
AGENT_LOST: Final = frozenset(
    {TASK_LOST, TASK_GONE, TASK_GONE_BY_OPERATOR, TASK_UNREACHABLE, TASK_UNKNOWN}
)
# Reasons that indicate no problem with the task or its host.
NO_FAULT: Final = frozenset(
    {
        TaskStatus.REASON_AGENT_RESTARTED,
        TaskStatus.REASON_AGENT_DISCONNECTED,
        TaskStatus.REASON_AGENT_REMOVED,
        TaskStatus.REASON_AGENT_DRAINING,
        TaskStatus.REASON_MAX_COMPLETION_TIME_REACHED,
    }
)
# The status reasons for a task whose agent left the cluster before receiving the launch.
_AGENT_LEFT: Final = frozenset(
    {TaskStatus.REASON_AGENT_DISCONNECTED, TaskStatus.REASON_AGENT_REMOVED}
)


def is_framework_removed(error: BaseException) -> bool:
    """Return whether the master refused a framework ID that expired or was torn down."""
    return isinstance(error, FrameworkRemoved)


def has_ended(status: TaskStatus) -> bool:
    """Return whether the framework should treat the task as ended.

    Unreachable and unknown tasks count as ended; the framework kills them if they reappear.
    """
    return is_terminal(status.state) or status.state in (TASK_UNREACHABLE, TASK_UNKNOWN)


def is_fault(status: TaskStatus) -> bool:
    """Return whether an unexpected exit may have been caused by the task or its host."""
    if status.state in AGENT_LOST or status.state == TASK_DROPPED or is_preempted(status):
        return False
    return not (status.HasField("reason") and status.reason in NO_FAULT)


def describe_status(status: TaskStatus) -> str:
    """Format the task's state and status message as one line."""
    message = " ".join(status.message.split())
    return f"{short_name(status.state).lower()}{': ' if message else ''}{message}"


def is_handed_back(status: TaskStatus) -> bool:
    """Return whether an unhealthy, draining or stopping agent refused to start the task."""
    if status.state not in (TASK_LOST, TASK_DROPPED):
        return False
    if status.reason == TaskStatus.REASON_CONTAINER_LAUNCH_FAILED:
        return status.not_on_agent
    closing = (TaskStatus.REASON_AGENT_DRAINING, TaskStatus.REASON_AGENT_REMOVED)
    return status.source == TaskStatus.SOURCE_AGENT and status.reason in closing


def never_arrived(status: TaskStatus, *, ran: bool) -> bool:
    """Return whether a launch was dropped before the task started, so repeating it is safe.

    `ran` says whether the task may have been reported as running.
    """
    if status.state not in (TASK_LOST, TASK_DROPPED, TASK_GONE):
        return False
    if is_handed_back(status):
        return True
    from_master = status.source == TaskStatus.SOURCE_MASTER
    if from_master and status.reason == TaskStatus.REASON_INVALID_OFFERS:
        return True
    if ran:
        return False
    if status.reason == TaskStatus.REASON_RECONCILIATION:
        # A restart dropped the launch: an agent checkpoints a task before starting it.
        if status.source == TaskStatus.SOURCE_AGENT:
            return status.state != TASK_GONE
        return status.not_on_agent
    return from_master and status.state != TASK_GONE and status.reason in _AGENT_LEFT


def is_maintenance(status: TaskStatus) -> bool:
    """Return whether a task ended because its agent was drained, stopped or taken down."""
    if status.state == TASK_FINISHED or not is_terminal(status.state):
        return False
    if status.reason == TaskStatus.REASON_AGENT_REMOVED:
        return status.machine_down
    return status.reason == TaskStatus.REASON_AGENT_DRAINING


def is_overdue(status: TaskStatus) -> bool:
    """Return whether a task was killed at its time limit."""
    return status.reason == TaskStatus.REASON_MAX_COMPLETION_TIME_REACHED


def is_unhealthy(status: TaskStatus) -> bool:
    """Return whether a task was killed because its health check failed."""
    return status.state == TASK_KILLED and status.HasField("healthy") and not status.healthy


def is_retryable(status: TaskStatus) -> bool:
    """Return False for tasks that finished, were killed on request or were invalid."""
    if is_unhealthy(status) or is_maintenance(status):
        return True
    return status.state not in (TASK_FINISHED, TASK_KILLED, TASK_ERROR)


def code_of(status: TaskStatus, *, ran: bool = True) -> int:
    """Convert a terminal task status to an exit code.

    Use the process's exit code or 128 plus its signal. If neither is known, return 1 for a task
    that ran and failed, and NOT_RUN for one that never ran or was lost. A task that reached its
    time limit has TIMED_OUT.
    """
    if is_overdue(status):
        return Exit.TIMED_OUT
    ended = status.exit_status
    if ended.HasField("signal"):
        return of_signal(ended.signal)
    code = ended.exit_code if ended.HasField("exit_code") else None
    match status.state:
        case _ if code:
            return code
        case state if state == TASK_FINISHED:
            return Exit.OK
        case state if state == TASK_FAILED and ran:
            return Exit.NEGATIVE
        case state if state == TASK_KILLED and ran:
            # The task exited cleanly on SIGTERM, but it did not finish its work.
            return of_signal(_SIGTERM)
        case _:
            return Exit.NOT_RUN


__all__ = [
    "AGENT_LOST",
    "NO_FAULT",
    "code_of",
    "describe_status",
    "has_ended",
    "is_fault",
    "is_framework_removed",
    "is_handed_back",
    "is_maintenance",
    "is_overdue",
    "is_retryable",
    "is_unhealthy",
    "never_arrived",
]
