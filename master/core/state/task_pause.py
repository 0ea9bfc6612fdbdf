"""The master's record of a task's pauses."""

from __future__ import annotations

import math
from dataclasses import dataclass

from mesos_py.v1 import types_pb2 as pb


@dataclass(slots=True)
class PauseState:
    """The pauses of one task. Times are on the monotonic clock.

    Attributes:
        ended_s: The total length of the pauses that have ended.
        since_s: When the current pause began, or None if the task is not paused.
        resumes_s: When the current pause expires, unless it is extended.
        message: For whom the task is paused, or why the last attempt failed.
        sequence: The number of the latest PAUSE_TASK on the agent's current stream, or 0.
        has_failed: Whether an attempt failed recently, so that the task is not paused again.
    """

    ended_s: float = 0.0
    since_s: float | None = None
    resumes_s: float = math.inf
    message: str = ""
    sequence: int = 0
    has_failed: bool = False

    def current_s(self, now_s: float) -> float:
        """Return the length of the current pause so far, or 0."""
        if self.since_s is None:
            return 0.0
        return max(0.0, min(now_s, self.resumes_s) - self.since_s)

    def total_s(self, now_s: float) -> float:
        """Return the length of all pauses so far."""
        return self.ended_s + self.current_s(now_s)

    def close(self, now_s: float) -> None:
        """End the current pause, and add it to the total."""
        self.ended_s = self.total_s(now_s)
        self.since_s, self.resumes_s, self.message = None, math.inf, ""

    def describe(self, now_s: float) -> pb.TaskPause:
        """Build the `TaskPause` message that reports this state to schedulers and operators."""
        now_s = now_s if self.since_s is None else max(now_s, self.since_s)
        found = pb.TaskPause(paused=self.since_s is not None, total_seconds=self.total_s(now_s))
        if self.since_s is not None:
            found.current_seconds = self.current_s(now_s)
            found.left_seconds = max(0.0, self.resumes_s - now_s)
        if self.message:
            found.message = self.message
        return found
