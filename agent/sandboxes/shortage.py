"""The delays before a lack of disk space costs a run or its results. This module does no I/O."""

from __future__ import annotations

import enum
from typing import Final

# How long a run may continue after the warning that it fills the disk, and how long a shortage that
# no task has caused may last before results are removed.
WARNING_S: Final = 30.0


class Step(enum.Enum):
    """What to do about a run that fills the disk."""

    WARN = enum.auto()
    WAIT = enum.auto()
    STOP = enum.auto()


class Shortage:
    """One period in which the agent lacks the space for new tasks."""

    def __init__(self, since_s: float) -> None:
        self._since_s = since_s
        self._warned_s: dict[str, float] = {}

    def may_pass(self, now_s: float) -> bool:
        """Return whether the disk may be full only for a moment, as during someone's copy."""
        return now_s - self._since_s < WARNING_S

    def step_for(self, container_id: str, now_s: float) -> Step:
        """Return the next step against a run that was chosen to free space."""
        if container_id not in self._warned_s:
            self._warned_s[container_id] = now_s
            return Step.WARN
        return Step.STOP if now_s >= self._warned_s[container_id] + WARNING_S else Step.WAIT
