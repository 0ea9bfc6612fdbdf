"""The state of a run or of one of its indices. See "States" in the reference of submissions."""

from __future__ import annotations

from enum import StrEnum
from typing import Final


class RunState(StrEnum):
    """The state that every listing shows, and that the JSON key `run_state` holds."""

    HELD = "held"
    WAITING = "waiting"
    STARTING = "starting"
    RUNNING = "running"
    OUT_OF_CONTACT = "out of contact"
    STOPPING = "stopping"
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    CANCELLED = "cancelled"


# The states of unfinished work that has no task.
QUEUED: Final = (RunState.HELD, RunState.WAITING)
NOT_STARTED: Final = (*QUEUED, RunState.STARTING)
ENDED: Final = (RunState.SUCCEEDED, RunState.FAILED, RunState.CANCELLED)
# An unfinished run has the first of these states that one of its indices has.
PRECEDENCE: Final = (
    RunState.OUT_OF_CONTACT,
    RunState.RUNNING,
    RunState.STOPPING,
    RunState.STARTING,
    RunState.WAITING,
    RunState.HELD,
)
