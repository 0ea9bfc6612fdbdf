"""Scheduling state of a job and its map and reduce phases."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from typing import Final

from frameworks.common.commits import Commits
from frameworks.common.delay import Delay
from frameworks.common.exclusion import ExclusionList
from frameworks.mapreduce.core.state.job_options import JobOptions, PhaseOptions
from frameworks.mapreduce.core.state.outputs import Outputs
from frameworks.mapreduce.core.state.pending import PendingTasks
from frameworks.mapreduce.core.state.tasks import Attempt, Task
from frameworks.mapreduce.core.views import JobState, Trouble
from frameworks.mapreduce.model.ids import Kind
from frameworks.mapreduce.model.job import JobSpec, Split
from frameworks.mapreduce.model.work import Counters, Failure
from mesos_py.scheduler.avoidance import (
    Avoidance,
)

# Number of recent task durations kept for estimates.
_MAX_DURATIONS: Final = 1000


class Phase:
    """The state of a job's maps or reduces.

    Attributes:
        durations: (agent id, seconds) of recently finished attempts.
        stragglers: Tasks due for a speculative attempt, most urgent first.
        slow_agents: Agents that get no speculative attempts.
        blocked_since_s: When the phase, next in line with nothing running, first failed to launch.
    """

    def __init__(
        self, kind: Kind, total: int, rules: PhaseOptions, splits: Sequence[Split]
    ) -> None:
        self.kind: Kind = kind
        self.total = total
        self.rules = rules
        self.splits = splits
        self.tasks: dict[int, Task] = {}
        self.waiting = PendingTasks(total, self.hosts)
        self.avoidance = Avoidance()
        self.commits = Commits()
        self.failed = 0
        self.live: dict[str, Attempt] = {}
        self.durations: deque[tuple[str, float]] = deque(maxlen=_MAX_DURATIONS)
        self.stragglers: list[int] = []
        self.slow_agents: set[str] = set()
        self.blocked_since_s: float | None = None
        self.ended = {"failed": 0, "lost": 0, "preempted": 0, "killed": 0}
        self.levels = {"host": 0, "rack": 0, "any": 0}
        self.launched = 0
        self.speculative_count = 0
        self.lost_outputs = 0
        for number in range(total):
            self.waiting.add(number)

    def hosts(self, task: int) -> tuple[str, ...]:
        return self.splits[task].hosts if self.splits else ()

    def task(self, number: int) -> Task:
        found = self.tasks.get(number)
        if found is None:
            found = self.tasks[number] = Task(number)
        return found

    @property
    def done(self) -> int:
        return self.commits.confirmed_count

    @property
    def settled(self) -> bool:
        """Whether every task has succeeded or permanently failed."""
        return self.done + self.failed == self.total


class Job:
    """The scheduling state of a job.

    Attributes:
        number: Position in submission order.
        missing: Maps whose output is lost but not currently needed by any reduce.
        starved_since_s: When maps began waiting for resources held by reduces.
        troubles: Output errors being retried, by operation.
        missing_programs: Program name -> {agent id: hostname} of agents that lack it.
        wait_reason: Why the job did not use the latest offers.
        slots: How many attempts may run at once; 0 means no limit.
    """

    def __init__(
        self,
        number: int,
        spec: JobSpec,
        splits: Sequence[Split],
        rules: JobOptions,
        window_s: float,
    ) -> None:
        self.number = number
        self.job_id = spec.job_id
        self.spec = spec
        self.rules = rules
        self.maps = Phase("map", len(splits), rules.maps, splits)
        self.reduces = Phase("reduce", spec.reduces, rules.reduces, ())
        self.outputs = Outputs(spec.reduces)
        self.missing: set[int] = set()
        self.delay = Delay(rules.wait_host_s, rules.wait_rack_s)
        self.blame = ExclusionList(rules.failures_per_agent, window_s)
        self.state: JobState = "waiting"
        self.submitted_s = 0.0
        self.started_s = 0.0
        self.ended_s = 0.0
        self.stopping_s = 0.0
        self.outcome: JobState = "failed"
        self.failure: Failure | None = None
        self.failed_attempt = ""
        self.why = ""
        self.wait_reason = ""
        self.missing_programs: dict[str, dict[str, str]] = {}
        self.troubles: dict[str, Trouble] = {}
        self.starved_since_s: float | None = None
        self.counters: dict[str, dict[str, int]] = {}
        self.held_milli = 0
        self.slots = rules.slots.requested
        self.agents: set[str] = set()

    @property
    def active(self) -> bool:
        """Whether the job's outcome is still undecided."""
        return self.state in ("waiting", "running")

    @property
    def may_launch(self) -> bool:
        """Whether the job is active and has a free slot."""
        return self.active and not 0 < self.slots <= len(self.maps.live) + len(self.reduces.live)

    @property
    def ended(self) -> bool:
        return self.state in ("succeeded", "failed", "killed")

    @property
    def last(self) -> Phase:
        """The phase that writes the job's output."""
        return self.reduces if self.spec.reduces else self.maps

    def phase(self, kind: Kind) -> Phase:
        return self.maps if kind == "map" else self.reduces

    def phases(self) -> tuple[Phase, Phase]:
        return self.maps, self.reduces

    def live(self) -> Iterator[Attempt]:
        yield from self.maps.live.values()
        yield from self.reduces.live.values()

    def running(self) -> bool:
        return bool(self.maps.live or self.reduces.live)

    @property
    def outputs_needed(self) -> bool:
        """Whether any reduce may still fetch map outputs."""
        return self.reduces.total > self.reduces.commits.chosen_count

    def reduces_may_start(self) -> bool:
        """Return whether reduces can launch: slow start is satisfied and no map is pending."""
        if not self.reduces.waiting.count or self.maps.waiting.count:
            return False
        return self.maps.settled or self.maps.done + self.maps.failed >= self.start_reduces_at

    @property
    def start_reduces_at(self) -> int:
        return self.rules.start_reduces_at

    def count(self, counters: Counters) -> None:
        add_counters(self.counters, counters)


def add_counters(to: dict[str, dict[str, int]], counters: Counters) -> None:
    for group, named in counters.items():
        sums = to.setdefault(group, {})
        for name, amount in named.items():
            sums[name] = sums.get(name, 0) + amount
