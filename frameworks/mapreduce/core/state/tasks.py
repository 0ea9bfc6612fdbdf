"""State of tasks and attempts.

A Task is created with its first attempt. Until then it is only a number in a pending queue.
"""

from __future__ import annotations

from frameworks.common.attempts import Attempts
from frameworks.mapreduce.core.state.journal import Level
from frameworks.mapreduce.core.views import AttemptState, TaskState
from frameworks.mapreduce.model.ids import Kind
from frameworks.mapreduce.model.work import Counters, Failure


class Attempt:
    """One execution of a task.

    Attributes:
        progressed_s: When its progress or counters last changed.
        wants: Index of the next map output that a reduce is waiting for, or None.
        kill_reason: Set once a kill is requested. A later failure then counts as killed.
    """

    __slots__ = (
        "agent_id",
        "counters",
        "ended_s",
        "failure",
        "hostname",
        "job_id",
        "kill_reason",
        "kind",
        "launched_s",
        "level",
        "name",
        "number",
        "phase",
        "progress",
        "progressed_s",
        "started_s",
        "state",
        "status",
        "task",
        "twin",
        "wants",
        "why",
        "worker_id",
    )

    def __init__(
        self, name: str, job_id: str, kind: Kind, task: int, number: int, at_s: float
    ) -> None:
        self.name = name
        self.job_id = job_id
        self.kind: Kind = kind
        self.task = task
        self.number = number
        self.launched_s = at_s
        self.started_s = 0.0
        self.progressed_s = 0.0
        self.ended_s = 0.0
        self.agent_id = ""
        self.hostname = ""
        self.worker_id = ""
        self.level: Level = "any"
        self.twin = False
        self.state: AttemptState = "launched"
        self.progress = 0.0
        self.phase = ""
        self.status = ""
        self.counters: Counters = {}
        self.wants: int | None = None
        self.kill_reason = ""
        self.why = ""
        self.failure: Failure | None = None

    def ran_s(self, now_s: float) -> float:
        return max(0.0, now_s - (self.started_s or self.launched_s))

    def still_s(self, now_s: float) -> float:
        """Return the seconds since the attempt last made progress."""
        return min(self.ran_s(now_s), now_s - self.progressed_s)


class Task:
    """A map or reduce task that has had at least one attempt.

    Attributes:
        history: All attempts, including running ones, by number.
        counted: Whether the task's counters have been added to the job's counters.
        last_fetch_agent: For a map, the agent whose unconfirmed fetch failure caused a rerun.
        fetch_failures: Failed shuffles for a reduce; unfetchable outputs for a map.
    """

    __slots__ = (
        "attempts",
        "counted",
        "fetch_failures",
        "history",
        "last_fetch_agent",
        "number",
        "state",
    )

    def __init__(self, number: int) -> None:
        self.number = number
        self.state: TaskState = "waiting"
        self.attempts = Attempts()
        self.history: list[Attempt] = []
        self.counted = False
        self.fetch_failures = 0
        self.last_fetch_agent = ""

    def running(self) -> list[Attempt]:
        live = self.attempts.running
        return [attempt for attempt in self.history if attempt.number in live] if live else []

    def attempt(self, number: int) -> Attempt | None:
        for attempt in reversed(self.history):
            if attempt.number == number:
                return attempt
        return None
