"""Classification of the final status update of a task."""

from __future__ import annotations

from typing import Final

from mesos_py import (
    TASK_DROPPED,
    TASK_GONE,
    TASK_GONE_BY_OPERATOR,
    TASK_LOST,
    TASK_UNKNOWN,
    TASK_UNREACHABLE,
    TaskStatus,
    is_preempted,
    is_terminal,
    short_name,
)
from mesos_py.errors import Refused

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


def is_framework_removed(error: BaseException) -> bool:
    """Return whether the master refused a framework ID that expired or was torn down."""
    return isinstance(error, Refused) and "Framework has been removed" in error.message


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
