"""The framework that runs one role's jobs in a replay."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Final

from master.simulator.cluster import VirtualCluster, VirtualFramework
from master.simulator.replay.free_pool import FreePool
from master.simulator.replay.scenario import count_fitting, multiple
from master.simulator.replay.summary import Start
from master.simulator.replay.trace import TraceJob
from mesos_py.errors import InternalError
from mesos_py.resources import Resources
from mesos_py.v1.cell_pb2 import Commit

# How far past blocked jobs a role looks for others that fit.
LOOKAHEAD: Final = 100


@dataclass(slots=True, eq=False)
class _Queued:
    job: TraceJob
    left: int


class RoleQueue:
    """A role's jobs, which start in order of submission unless they do not fit.

    A job's tasks on one agent start and end together, so the master sees them as one task.
    """

    def __init__(
        self, cluster: VirtualCluster, pool: FreePool, role: str, on_start: Callable[[Start], None]
    ) -> None:
        self.framework = VirtualFramework(cluster, role)
        self._loop = cluster.loop
        self._pool = pool
        self._on_start = on_start
        self._queue: deque[_Queued] = deque()

    def submit(self, job: TraceJob) -> None:
        """Queue a job."""
        self._queue.append(_Queued(job, job.count))

    def can_start(self) -> bool:
        """Return whether the free resources and the role's policy allow any job to start."""
        return bool(self._queue) and next(self._placements(), None) is not None

    def start_next(self, *, gangs_only: bool = False) -> bool:
        """Start the first job that can start, with a transaction. Return False if there is none."""
        for queued, counts in self._placements(gangs_only):
            job, commit = queued.job, Commit(gang=queued.job.gang)
            for agent_id, count in counts.items():
                task = self.framework.new_task(multiple(job.each, count), job.duration_s)
                task.agent_id.value = agent_id
                commit.claims.add(task=task)
            if rejections := self.framework.commit(commit).rejections:
                raise InternalError(f"a simulated claim was rejected: {rejections[0].message}")
            self._started(queued, sum(counts.values()))
            return True
        return False

    def answer_offers(self) -> None:
        """Fill the outstanding offers with the jobs that are not gangs."""
        for offer in list(self.framework.offers.values()):
            free, tasks = Resources.from_proto("offer", offer.resources), []
            for queued in list(islice(self._queue, LOOKAHEAD)):
                job = queued.job
                if not job.gang and free.contains(job.each):
                    count = min(queued.left, count_fitting(free, job.each))
                    needed = multiple(job.each, count)
                    tasks.append(self.framework.new_task(needed, job.duration_s))
                    free -= needed
                    self._started(queued, count)
            self.framework.answer(offer, tasks)

    def _placements(self, gangs_only: bool = False) -> Iterator[tuple[_Queued, dict[str, int]]]:
        """Yield the jobs that can start, with their numbers of tasks by agent."""
        forbidden = set()
        for queued in islice(self._queue, LOOKAHEAD):
            job = queued.job
            minimum = job.count if job.gang else 1
            if self._pool.room(job.each) < minimum or (gangs_only and not job.gang):
                continue
            if (job.each, minimum) not in forbidden:
                counts = self._place(queued)
                if sum(counts.values()) >= minimum:
                    yield queued, counts
                forbidden.add((job.each, minimum))

    def _place(self, queued: _Queued) -> dict[str, int]:
        gate, each, left = self.framework.gate(), queued.job.each, queued.left
        counts = {}
        for agent_id, free, fitting in self._pool.agents(each):
            wanted = count = min(left, fitting)
            if gate is not None:
                while count and gate.check(agent_id, multiple(each, count), free):
                    count -= 1
                gate.charge(agent_id, multiple(each, count))
            if count:
                counts[agent_id] = count
            left -= count
            # Limits and guarantees apply to the whole cluster, so no other agent would help.
            if not left or count < wanted:
                break
        return counts

    def _started(self, queued: _Queued, count: int) -> None:
        queued.left -= count
        if not queued.left:
            self._queue.remove(queued)
        self._on_start(Start(queued.job, count, self._loop.now_s - queued.job.submit_s))
