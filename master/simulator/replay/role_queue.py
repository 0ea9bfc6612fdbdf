"""The framework that runs one role's jobs in a replay."""

from __future__ import annotations

import itertools
import math
from collections import Counter, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Final

from master.simulator.cluster import VirtualCluster, VirtualFramework
from master.simulator.replay.free_pool import FreePool
from master.simulator.replay.outcome import Start
from master.simulator.replay.scenario import count_fitting, multiple
from master.simulator.replay.trace import MAX_LIMIT_S, TraceJob
from mesos_py.errors import InternalError
from mesos_py.model.task_units import UnitLabels
from mesos_py.resources import Resources
from mesos_py.scheduler.needs import MAX_NEEDS, MIN_TIME_LIMIT_S, Need
from mesos_py.v1.cell_pb2 import Commit
from mesos_py.v1.types_pb2 import TaskInfo

# How far past blocked jobs a role looks for others that fit.
LOOKAHEAD: Final = 100


@dataclass(slots=True, eq=False)
class _Queued:
    job: TraceJob
    left: int
    need: str

    @property
    def minimum(self) -> int:
        """The number of tasks that must start together: all tasks of a gang, or else 1."""
        return self.job.count if self.job.gang else 1

    def as_need(self) -> Need:
        """Return a `Need` that declares the job's waiting tasks to the master."""
        job = self.job
        limit_s = max(job.limit_s, MIN_TIME_LIMIT_S) if job.limit_s <= MAX_LIMIT_S else None
        return Need(self.need, job.each, self.left, gang=job.gang, max_task_s=limit_s)


class RoleQueue:
    """A role's jobs, which start in order of submission unless they do not fit.

    After `declare`, the master sets resources aside for the jobs, so that later jobs cannot delay
    the first job that does not fit.

    A job's tasks on one agent start and end together, so the master sees them as one task.
    """

    def __init__(
        self, cluster: VirtualCluster, pool: FreePool, role: str, on_start: Callable[[Start], None]
    ) -> None:
        self.framework = VirtualFramework(cluster, role)
        self._loop = cluster.loop
        self._settle = cluster.settle
        self._pool = pool
        self._on_start = on_start
        self._queue: deque[_Queued] = deque()
        self._numbers = itertools.count()
        # Several tasks of the trace are launched as one combined task. `_running` maps its ID to
        # their size and count. `_sizes` counts all running tasks of the trace by size.
        self._running: dict[str, tuple[Resources, int]] = {}
        self._sizes: Counter[Resources] = Counter()
        self._needs: list[Need] = []

    @property
    def is_active(self) -> bool:
        """Whether the role has queued jobs or demand that it has declared to the master."""
        return bool(self._queue or self._needs)

    def submit(self, job: TraceJob) -> None:
        """Queue a job."""
        self._queue.append(_Queued(job, job.count, str(next(self._numbers))))

    def finished(self, task_id: str) -> None:
        """Record the end of a task."""
        each, count = self._running.pop(task_id)
        self._sizes[each] -= count
        if not self._sizes[each]:
            del self._sizes[each]

    def declare(self) -> None:
        """Declare the running tasks and the next queued jobs to the master as the role's demand."""
        needs = []
        if self._queue:
            sizes = islice(self._sizes.items(), MAX_NEEDS - LOOKAHEAD)
            needs = [Need("running", each, count) for each, count in sizes]
            needs += (each.as_need() for each in islice(self._queue, LOOKAHEAD))
        if needs != self._needs:
            self._needs = needs
            self.framework.declare(needs)

    def can_start(self) -> bool:
        """Return whether the free resources and the role's policy allow any job to start."""
        return bool(self._queue) and next(self._placements(), None) is not None

    def start_undeclared(self) -> bool:
        """Try to start the role's only queued job without first declaring it to the master.

        This shortcut speeds up the replay if no other role competes for resources. Returns False if
        the job does not fit completely, other jobs are queued, or demand is already declared.
        """
        if len(self._queue) == 1 and not self._needs:
            for queued, counts in self._placements():
                if sum(counts.values()) == queued.left:
                    # Run the allocator as if the job had been declared. The number of allocation
                    # cycles affects the order of later offers, which this shortcut must not change.
                    self._settle()
                    self._commit(queued, counts)
                    return True
        return False

    def start_next(self, *, gangs_only: bool = False) -> bool:
        """Start the first job that can start, with a transaction. Return False if there is none."""
        for queued, counts in self._placements(gangs_only):
            self._commit(queued, counts)
            return True
        return False

    def _commit(self, queued: _Queued, counts: dict[str, int]) -> None:
        job, commit = queued.job, Commit(gang=queued.job.gang)
        for agent_id, count in counts.items():
            task = self._new_task(job, count)
            task.agent_id.value = agent_id
            if self._needs:
                UnitLabels(need=queued.need).add_to(task)
            commit.claims.add(task=task)
        if rejections := self.framework.commit(commit).rejections:
            raise InternalError(f"a simulated claim was rejected: {rejections[0].message}")
        self._started(queued, sum(counts.values()))

    def answer_offers(self) -> None:
        """Fill the outstanding offers with the jobs that are not gangs."""
        for offer in list(self.framework.offers.values()):
            free, tasks = Resources.from_proto("offer", offer.resources), []
            for queued in list(islice(self._queue, LOOKAHEAD)):
                job = queued.job
                if not job.gang and free.contains(job.each):
                    count = min(queued.left, count_fitting(free, job.each))
                    tasks.append(self._new_task(job, count))
                    free -= multiple(job.each, count)
                    self._started(queued, count)
            self.framework.answer(offer, tasks)

    def _new_task(self, job: TraceJob, count: int) -> TaskInfo:
        task = self.framework.new_task(multiple(job.each, count), job.duration_s, job.limit_s)
        self._running[task.task_id.value] = job.each, count
        self._sizes[job.each] += count
        return task

    def _placements(self, gangs_only: bool = False) -> Iterator[tuple[_Queued, dict[str, int]]]:
        """Yield the jobs that can start, with their numbers of tasks by agent."""
        refused = set()
        for queued in islice(self._queue, LOOKAHEAD):
            job, minimum = queued.job, queued.minimum
            if self._pool.room(job.each) < minimum or (gangs_only and not job.gang):
                continue
            # Try only the first job of each size and time limit. The master serves such jobs in
            # order, so it would refuse the later jobs too.
            if (kind := (job.each, minimum, job.limit_s)) not in refused:
                counts = self._place(queued)
                if sum(counts.values()) >= minimum:
                    yield queued, counts
                refused.add(kind)

    def _place(self, queued: _Queued) -> dict[str, int]:
        gate, job, left = self.framework.gate(), queued.job, queued.left
        if gate is not None and job.limit_s < math.inf:
            gate.limit_duration(job.limit_s)
        if gate is not None and self._needs:
            gate.serve_need(queued.need)
        counts = {}
        for agent_id, free, fitting in self._pool.agents(job.each):
            count, skip = min(left, fitting), None
            if gate is not None:
                while count and (found := gate.check(agent_id, multiple(job.each, count), free)):
                    count, skip = count - 1, found
                gate.charge(agent_id, multiple(job.each, count))
            if count:
                counts[agent_id] = count
            left -= count
            # Without declared demand, the master sets no resources aside. A refusal then comes from
            # a role's limit or guarantee, so trying other agents would not help.
            if not left or (skip is not None and not self._needs):
                break
        return counts

    def _started(self, queued: _Queued, count: int) -> None:
        queued.left -= count
        if not queued.left:
            self._queue.remove(queued)
        self._on_start(Start(queued.job, count, self._loop.now_s - queued.job.submit_s))
