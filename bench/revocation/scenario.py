"""The published revocation scenarios: a greedy and a reactive framework share 8 slots.

The greedy framework fills every offer with 180 s tasks from the start. The reactive framework runs
30 s tasks and arrives after 150 s (scenario A) or 30 s (B). The publication describes its load
inconsistently, so three interpretations are measured. All times here are unscaled.

In the publication, any task may be revoked. The tasks here therefore declare a `revocation_cost` of
0. Otherwise, fair-share preemption would spare the tasks that are over a minute old.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

SLOTS: Final = 8
GREEDY_S: Final = 180.0
REACTIVE_S: Final = 30.0
ARRIVAL_S: Final = {"A": 150.0, "B": 30.0}
# The time by which the last reactive task finishes if none has to wait.
END_S: Final = 1080.0


@dataclass(frozen=True)
class Workload:
    """The reactive framework's load: `tasks` tasks every `every_s`, needing `need` slots."""

    tasks: int
    every_s: float
    need: int

    @property
    def name(self) -> str:
        return f"{self.tasks} per {self.every_s:g} s, need {self.need}"

    def arrivals(self, scenario: str) -> Iterator[float]:
        """Yield the arrival time of each reactive task."""
        at_s = ARRIVAL_S[scenario]
        while at_s + REACTIVE_S <= END_S:
            for _ in range(self.tasks):
                yield at_s
            at_s += self.every_s


WORKLOADS: Final = (Workload(2, 15, 4), Workload(1, 15, 2), Workload(2, 30, 2))


@dataclass(frozen=True)
class Expected:
    """The expected outcome of a scenario.

    Attributes:
        without: Minimum, mean and maximum latency without revocation.
        kills: Number of tasks killed with revocation.
        lost_s: Total run time of the killed tasks.
    """

    without: tuple[float, float, float]
    kills: int
    lost_s: float


EXPECTED: Final = {
    ("A", WORKLOADS[0]): Expected((45, 52.5, 60), 4, 630),
    ("B", WORKLOADS[0]): Expected((165, 172.5, 180), 4, 150),
    ("A", WORKLOADS[1]): Expected((30, 37.9, 60), 2, 315),
    ("B", WORKLOADS[1]): Expected((30, 55.2, 180), 2, 75),
    ("A", WORKLOADS[2]): Expected((30, 31, 60), 2, 300),
    ("B", WORKLOADS[2]): Expected((30, 51.4, 180), 2, 60),
}


@dataclass(frozen=True)
class TaskRun:
    """The arrival (`wanted_s`), start and end times of one task."""

    framework: str
    wanted_s: float
    start_s: float
    end_s: float
    killed: bool = False


@dataclass
class Trace:
    """The tasks that ended during one run."""

    runs: list[TaskRun] = field(default_factory=list)

    def reactive(self) -> list[TaskRun]:
        """Return the completed reactive tasks in arrival order."""
        results = [item for item in self.runs if item.framework == "reactive" and not item.killed]
        return sorted(results, key=lambda item: item.wanted_s)

    def latencies(self) -> list[float]:
        """Return each reactive task's time from arrival to completion."""
        return [item.end_s - item.wanted_s for item in self.reactive()]

    def killed(self) -> list[TaskRun]:
        return [item for item in self.runs if item.killed]

    def lost_s(self) -> float:
        """Return the slot-seconds wasted on killed tasks."""
        return sum(item.end_s - item.start_s for item in self.killed())

    def goodput(self, framework: str, at_s: float) -> int:
        """Count the framework's tasks that are running at `at_s` and later complete."""
        return sum(
            item.framework == framework and not item.killed and item.start_s <= at_s < item.end_s
            for item in self.runs
        )
