"""The record of what happened to the tasks of a replay."""

from __future__ import annotations

from dataclasses import dataclass, field

from master.simulator.replay.trace import TraceJob


@dataclass(frozen=True, slots=True)
class Start:
    """A record of `count` tasks of a job that started together and ran to completion.

    `wait_s` includes the time of earlier attempts that were killed. `slowed_s` is the time by which
    CPU loans prolonged the last attempt.
    """

    job: TraceJob
    count: int
    wait_s: float
    slowed_s: float = 0.0

    @property
    def start_s(self) -> float:
        return self.job.submit_s + self.wait_s

    @property
    def end_s(self) -> float:
        return self.start_s + self.job.duration_s + self.slowed_s

    @property
    def weight(self) -> int:
        """The weight of `wait_s` in statistics: 1 for a gang, or else the number of tasks."""
        return 1 if self.job.gang else self.count


@dataclass(frozen=True, slots=True)
class Kill:
    """The preemption of a task or a whole gang, whose `count` tasks each lost `lost_s` of work."""

    job: TraceJob
    count: int
    lost_s: float
    at_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Pause:
    """One CPU loan of a task or a whole gang."""

    job: TraceJob
    length_s: float


@dataclass(slots=True)
class Outcome:
    """The starts, preemptions and CPU loans of the tasks in a replay."""

    starts: list[Start] = field(default_factory=list)
    kills: list[Kill] = field(default_factory=list)
    pauses: list[Pause] = field(default_factory=list)
