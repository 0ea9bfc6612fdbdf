"""Task states and their legal transitions.

Terminal states follow Mesos v1 (isTerminalState in src/common/protobuf_utils.cpp).
"""

from __future__ import annotations

from typing import Final

from mesos_py.base.enums import name_of
from mesos_py.v1.types_pb2 import (
    TASK_DROPPED,
    TASK_ERROR,
    TASK_FAILED,
    TASK_FINISHED,
    TASK_GONE,
    TASK_GONE_BY_OPERATOR,
    TASK_KILLED,
    TASK_KILLING,
    TASK_LOST,
    TASK_RUNNING,
    TASK_STAGING,
    TASK_STARTING,
    TASK_UNKNOWN,
    TASK_UNREACHABLE,
    TaskState,
    TaskStatus,
)

TERMINAL: Final = frozenset(
    {
        TASK_FINISHED,
        TASK_FAILED,
        TASK_KILLED,
        TASK_ERROR,
        TASK_LOST,
        TASK_DROPPED,
        TASK_GONE,
        TASK_GONE_BY_OPERATOR,
    }
)

# Unlike in Mesos, non-terminal states are ordered, so that a late or duplicate update cannot move a
# task backwards.
_PROGRESS: Final = {TASK_STAGING: 0, TASK_STARTING: 1, TASK_RUNNING: 2, TASK_KILLING: 3}

# States that an agent may report.
REPORTED: Final = TERMINAL.union(_PROGRESS)

# States that a task record may have. TASK_UNKNOWN occurs only in reconciliation responses.
STORED: Final = REPORTED | {TASK_UNREACHABLE}

# The message suffix of a reconciliation response that has `not_on_agent`.
NOT_ON_AGENT: Final = "its agent does not have it"
# The message suffix of a status or shutdown order that has `machine_down`.
MACHINE_DOWN: Final = "shut down: its machine is down for maintenance"


def is_terminal(state: TaskState.ValueType) -> bool:
    """Return whether `state` is final, such as TASK_FINISHED, TASK_FAILED or TASK_KILLED."""
    return state in TERMINAL


def may_follow(old: TaskState.ValueType, new: TaskState.ValueType) -> bool:
    """Return whether the transition from `old` to `new` is legal.

    Nothing may follow a terminal state, and other states may repeat. Any non-terminal state may
    become UNREACHABLE, and any state may follow that because the agent can re-register.
    """
    if old in TERMINAL or new not in STORED:
        return False
    if new in TERMINAL or TASK_UNREACHABLE in (old, new):
        return True
    return _PROGRESS[new] >= _PROGRESS[old]


def is_preempted(status: TaskStatus) -> bool:
    """Return whether the task was killed to free resources for another framework.

    Preemption is not a task failure: relaunch the task without counting a failed attempt.
    """
    preempted = status.reason == TaskStatus.REASON_CONTAINER_PREEMPTED
    return preempted and status.state == TASK_KILLED


def short_name(state: TaskState.ValueType) -> str:
    """Return the name of a state without the TASK_ prefix, such as "RUNNING"."""
    return name_of(TaskState, state).removeprefix("TASK_")


__all__ = [
    "MACHINE_DOWN",
    "NOT_ON_AGENT",
    "REPORTED",
    "STORED",
    "TASK_DROPPED",
    "TASK_ERROR",
    "TASK_FAILED",
    "TASK_FINISHED",
    "TASK_GONE",
    "TASK_GONE_BY_OPERATOR",
    "TASK_KILLED",
    "TASK_KILLING",
    "TASK_LOST",
    "TASK_RUNNING",
    "TASK_STAGING",
    "TASK_STARTING",
    "TASK_UNKNOWN",
    "TASK_UNREACHABLE",
    "TERMINAL",
    "TaskState",
    "is_preempted",
    "is_terminal",
    "may_follow",
    "short_name",
]
