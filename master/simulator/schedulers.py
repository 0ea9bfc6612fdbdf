"""The scheduler models, which run unchanged on the fast model and on the real core."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Sequence
from typing import Final, Protocol

from master.simulator.events import EventLoop
from master.simulator.experiment import KINDS, Experiment
from master.simulator.metrics import JobStats, SchedulerStats
from master.simulator.placement import Slots, first_fit
from master.simulator.workload import Job

RETRY_S: Final = 1.0
# A job is abandoned after more attempts than this with no task placed, or than that in total.
MAX_FRUITLESS_ATTEMPTS: Final = 100
MAX_ATTEMPTS: Final = 1000

type Launch = tuple[Job, list[int]]


class SharedCell(Protocol):
    """A cell that schedulers copy and commit to."""

    def sync(self, scheduler: str) -> Slots:
        """Return a private copy of the free slots."""
        ...

    def commit(
        self, scheduler: str, seen: Slots, launch: Launch, *, gang: bool, versions: bool
    ) -> tuple[int, int]:
        """Claim a slot on each listed machine. Return the placed and the conflicting claims."""
        ...


class OfferSource(Protocol):
    """An allocator that locks free slots into offers."""

    def request(self, scheduler: OfferScheduler) -> None:
        """Ask for one offer."""
        ...

    def respond(self, scheduler: str, offer: Slots, launches: Sequence[Launch]) -> None:
        """Launch tasks on an offer and return the rest."""
        ...


class Scheduler:
    """A FIFO queue of jobs, whose leftovers rejoin its tail after a delay."""

    def __init__(self, loop: EventLoop, experiment: Experiment, stats: SchedulerStats) -> None:
        self.name = stats.name
        self._loop = loop
        self._experiment = experiment
        self._stats = stats
        self._random = random.Random(f"{experiment.seed}/placement/{stats.name}").random
        self._decision_s = {kind: experiment.decision_s(kind) for kind in KINDS}
        self._queue: deque[Job] = deque()
        self._busy = False

    def submit(self, job: Job) -> None:
        """Accept a new job."""
        if job.kind not in self._stats.jobs:
            self._stats.jobs[job.kind] = JobStats()
        self._stats.jobs[job.kind].submitted += 1
        self._enqueue(job)

    def _enqueue(self, job: Job) -> None:
        self._queue.append(job)
        if not self._busy:
            self._resume()

    def _resume(self) -> None:
        self._busy = bool(self._queue)
        if self._busy:
            self._work()

    def _work(self) -> None:
        raise NotImplementedError

    def _begin_attempt(self, job: Job, start_s: float) -> float:
        """Count an attempt and return its decision time."""
        if not job.attempts:
            self._stats.jobs[job.kind].waits_s.append(start_s - job.submitted_s)
        job.attempts += 1
        t_job, t_task = self._decision_s[job.kind]
        return t_job + t_task * job.left

    def _end_attempt(self, job: Job, placed: int, conflicts: int) -> None:
        stats = self._stats.jobs[job.kind]
        job.left -= placed
        stats.tasks += placed
        if conflicts:
            stats.task_conflicts += conflicts
            stats.first_attempt_conflicts += job.attempts == 1
        if not job.left:
            stats.scheduled += 1
            stats.until_scheduled_s += self._loop.now_s - job.submitted_s
        elif job.attempts > (MAX_FRUITLESS_ATTEMPTS if job.left == job.size else MAX_ATTEMPTS):
            stats.abandoned += 1
        else:
            self._loop.after(RETRY_S * self._experiment.stretch, self._enqueue, job)


class CommittingScheduler(Scheduler):
    """A scheduler that places one job at a time on a copy of the cell.

    A shared-state scheduler takes its copy before it decides. The others are alone in their cell
    and see it as it is when they finish.
    """

    def __init__(
        self, loop: EventLoop, experiment: Experiment, stats: SchedulerStats, cell: SharedCell
    ) -> None:
        super().__init__(loop, experiment, stats)
        self._cell = cell
        self._optimistic = experiment.arch == "shared"
        self._gang = experiment.gang
        self._versions = experiment.conflicts == "version"

    def _work(self) -> None:
        job = self._queue.popleft()
        took_s = self._begin_attempt(job, self._loop.now_s)
        seen = self._cell.sync(self.name) if self._optimistic else None
        self._loop.after(took_s, self._commit, (job, seen, took_s))

    def _commit(self, attempt: tuple[Job, Slots | None, float]) -> None:
        job, seen, took_s = attempt
        seen = seen or self._cell.sync(self.name)
        placed = conflicts = 0
        if seen.room >= (job.left if self._gang else 1):
            launch = job, first_fit(seen, job.left, self._random)
            placed, conflicts = self._cell.commit(
                self.name, seen, launch, gang=self._gang, versions=self._versions
            )
        self._stats.record(self._loop.now_s - took_s, took_s, placed, conflicts)
        self._end_attempt(job, placed, conflicts)
        self._resume()


class OfferScheduler(Scheduler):
    """A scheduler that holds one offer at a time, while it works through its queue or one job."""

    def __init__(
        self, loop: EventLoop, experiment: Experiment, stats: SchedulerStats, source: OfferSource
    ) -> None:
        super().__init__(loop, experiment, stats)
        self._source = source

    def _work(self) -> None:
        self._source.request(self)

    def offered(self, offer: Slots) -> None:
        """Decide on an offer, and answer after the total decision time."""
        launches: list[Launch] = []
        at_s = self._loop.now_s
        while self._queue and offer.room:
            job = self._queue.popleft()
            took_s = self._begin_attempt(job, at_s)
            machines = first_fit(offer, job.left, self._random)
            self._stats.record(at_s, took_s, len(machines), 0)
            launches.append((job, machines))
            at_s += took_s
            if self._experiment.per_job_offers:
                break
        self._loop.at(at_s, self._answer, (offer, launches))

    def _answer(self, answer: tuple[Slots, list[Launch]]) -> None:
        offer, launches = answer
        self._source.respond(self.name, offer, launches)
        for job, machines in launches:
            self._end_attempt(job, len(machines), 0)
        self._resume()
