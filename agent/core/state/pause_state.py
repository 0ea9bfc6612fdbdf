"""The record of a task's pauses."""

from __future__ import annotations

from dataclasses import dataclass, field

from mesos_py.v1 import checkpoint_pb2
from mesos_py.v1 import types_pb2 as pb


@dataclass(slots=True)
class Pause:
    """The current and past pauses of a task. Times are on the monotonic clock."""

    # The total duration of the task's completed pauses.
    ended_s: float = 0.0
    # The start and expiry of the current pause. `since_s` is None if the task is not paused.
    since_s: float | None = None
    until_s: float = 0.0
    # While paused, the reason for the pause. Otherwise, the error of the last failed attempt to
    # pause the task.
    message: str = ""

    # The remaining fields are not checkpointed.

    # The time that `to_proto` treats as the current time. It is updated every second while the task
    # is paused.
    as_of_s: float = 0.0
    # Identifies the latest PauseContainer or ResumeContainer effect.
    number: int = 0
    # The sequence number of the latest PAUSE_TASK on the current connection to the master.
    sequence: int = 0
    # Whether the pause state changed while the agent was waiting for the reply to REGISTER, so that
    # the master has yet to be told.
    unreported: bool = False
    # When the agent lost its master, or None while the agent is registered.
    alone_since_s: float | None = None
    # What was left of the time limit when the current pause began.
    limit_left_s: float | None = None
    # When the task's checks were suspended, and the time that each check had left until its next
    # probe. The checks restart once the thaw completes, slightly after the pause ends.
    checks_stopped_s: float | None = None
    probes_due_in_s: dict[str, float] = field(default_factory=dict)
    # The time of a stop request that arrived while the task was frozen. The grace period is
    # extended by the time from then until the thaw.
    killed_s: float | None = None

    @property
    def active(self) -> bool:
        return self.since_s is not None

    def current_s(self, now_s: float) -> float:
        """Return the duration of the current pause so far, counting no time after `until_s`."""
        if self.since_s is None:
            return 0.0
        # After a reboot, `since_s` can lie in the future.
        return max(0.0, min(now_s, self.until_s) - self.since_s)

    def end(self, now_s: float) -> None:
        """End the current pause, if any, and add its duration to `ended_s`."""
        if self.active:
            self.ended_s += self.current_s(now_s)
            self.since_s, self.alone_since_s, self.message = None, None, ""

    def to_proto(self) -> pb.TaskPause:
        current_s = self.current_s(self.as_of_s)
        found = pb.TaskPause(
            paused=self.active, total_seconds=self.ended_s + current_s, message=self.message or None
        )
        if self.active:
            found.current_seconds = current_s
            found.left_seconds = max(0.0, self.until_s - self.as_of_s)
        return found

    def to_record(self) -> checkpoint_pb2.Pause:
        return checkpoint_pb2.Pause(
            ended_seconds=self.ended_s,
            since_monotonic=self.since_s,
            until_monotonic=self.until_s,
            message=self.message,
        )

    @classmethod
    def from_record(cls, saved: checkpoint_pb2.Pause) -> Pause:
        since_s = saved.since_monotonic if saved.HasField("since_monotonic") else None
        return cls(saved.ended_seconds, since_s, saved.until_monotonic, saved.message)
