"""Models of how the MapReduce, RDD and Torque schedulers take and release resources."""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import ClassVar, Final

from bench.processes import BenchFailed
from bench.sharing.workload import IDLE_S, TASK_MEM_MB, Job
from frameworks.torque.engine import HOLD_S, REFUSE_S
from master.simulator.cluster import VirtualCluster, VirtualFramework
from master.simulator.replay.scenario import count_fitting
from mesos_py.pools.core.demand import WAITING, DemandReporter
from mesos_py.resources import Resources
from mesos_py.scheduler.needs import AskedBack, Need, asked_back, requests_of
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Call, Event

_FOREVER_S: Final = float("inf")
# Maps and executors end, and demand is reported, at multiples of this interval. An allocation cycle
# then handles many changes, as on a busy master. In virtual time, each would get its own cycle.
_GRID_S: Final = 0.5


def _on_grid(at_s: float) -> float:
    return math.ceil(at_s / _GRID_S) * _GRID_S


class _Framework(VirtualFramework):
    """A simulated framework that declares its resource demand and is notified of preemptions."""

    def __init__(self, cluster: VirtualCluster, role: str) -> None:
        self.on_asked_back: Callable[[AskedBack], None] = lambda _: None
        super().__init__(cluster, role)

    def request_resources(self, needs: Sequence[Need]) -> None:
        self._send(Call(type=Call.REQUEST, request=Call.Request(requests=requests_of(needs))))

    def receive(self, event: Event) -> None:
        super().receive(event)
        for offer in event.inverse_offers.inverse_offers:
            if (asked := asked_back(offer)) is not None:
                self.on_asked_back(asked)


class Model(ABC):
    """A simulated framework whose tasks each take one slot: a CPU and the workload's memory.

    Attributes:
        held: The tasks that are running on the cluster, by ID.
        on_end: Called with each job that has completed.
    """

    # Whether the framework declares its tasks cheap to preempt, as the real one does.
    is_preemptible: ClassVar[bool] = True

    def __init__(self, cluster: VirtualCluster, name: str) -> None:
        self.held: dict[str, pb.TaskInfo] = {}
        self.on_end: Callable[[Job], None] = lambda _: None
        self._loop = cluster.loop
        self._slot = Resources.of(cpus=1, mem=TASK_MEM_MB[name])
        self._framework = _Framework(cluster, name)
        self._framework.on_offers = self._on_offers
        self._framework.on_killed = self._on_killed
        self._revived = False
        self._demand = DemandReporter(self._framework.request_resources)
        self._wake_ups: set[float] = set()

    @abstractmethod
    def submit(self, job: Job) -> None:
        """Queue a job."""

    @abstractmethod
    def _on_offers(self) -> None:
        """Handle new offers."""

    @abstractmethod
    def _on_killed(self, task_id: str) -> None:
        """Handle the end of a task that the framework killed or the master revoked."""

    @abstractmethod
    def _needs(self) -> list[Need]:
        """Return the running and waiting tasks to declare to the master, as `Need` objects."""

    def _slot_needs(self, held: int, waiting: int = 0, *, gang: bool = False) -> list[Need]:
        needs = Need("running", self._slot, held), Need(WAITING, self._slot, waiting, gang=gang)
        return [replace(n, preemptible=self.is_preemptible) for n in needs if n.count > 0]

    def _declare(self, not_before_s: float = 0.0) -> None:
        at_s = _on_grid(max(self._loop.now_s, not_before_s))
        if at_s not in self._wake_ups:
            self._wake_ups.add(at_s)
            self._loop.at(at_s, self._report_demand, at_s)

    def _report_demand(self, at_s: float) -> None:
        self._wake_ups.remove(at_s)
        if (again_s := self._demand.update(self._needs, at_s)) is not None:
            self._declare(again_s)

    def _want_offers(self, wanted: bool) -> None:
        if wanted != self._revived:
            self._revived = wanted
            self._framework.set_needs_offers(wanted)

    def _slots(self, offer: pb.Offer) -> int:
        return count_fitting(Resources.from_proto("offer", offer.resources), self._slot)

    def _new_task(self, duration_s: float) -> pb.TaskInfo:
        task = self._framework.new_task(self._slot, duration_s)
        if self.is_preemptible:
            task.revocation_cost = 0
        self.held[task.task_id.value] = task
        return task


@dataclass(eq=False)
class _Progress:
    """A job's position in its stages."""

    job: Job
    stage: int = -1
    running: int = 0
    pending: deque[float] = field(default_factory=deque)

    def advance(self) -> bool:
        """Start the next stage if the current one is complete. Return False at the job's end."""
        if self.pending or self.running:
            return True
        self.stage += 1
        if self.stage == len(self.job.stages):
            return False
        self.pending.extend(self.job.stages[self.stage])
        return True

    def start_task(self) -> float:
        """Take the next task and return its duration."""
        self.running += 1
        return self.pending.popleft()

    def retry(self, duration_s: float) -> None:
        """Queue a killed task to run again from its start."""
        self.running -= 1
        self.pending.appendleft(duration_s)


class TaskModel(Model):
    """MapReduce: resources are released after every task, and jobs share them fairly."""

    def __init__(self, cluster: VirtualCluster, name: str) -> None:
        super().__init__(cluster, name)
        self._framework.on_finished = self._on_finished
        self._jobs: list[_Progress] = []
        self._running: dict[str, tuple[_Progress, float]] = {}

    def submit(self, job: Job) -> None:
        self._jobs.append(_Progress(job))
        self._jobs[-1].advance()
        self._update_demand()

    def _waiting(self) -> list[_Progress]:
        return [each for each in self._jobs if each.pending]

    def _needs(self) -> list[Need]:
        return self._slot_needs(len(self.held), sum(len(each.pending) for each in self._jobs))

    def _update_demand(self) -> None:
        self._declare()
        self._want_offers(bool(self._waiting()))

    def _on_offers(self) -> None:
        for offer in list(self._framework.offers.values()):
            tasks: list[pb.TaskInfo] = []
            slots = self._slots(offer)
            while len(tasks) < slots and (waiting := self._waiting()):
                progress = min(waiting, key=lambda each: each.running)
                duration_s, now_s = progress.start_task(), self._loop.now_s
                end_s = round((now_s + duration_s) / _GRID_S) * _GRID_S
                tasks.append(self._new_task(end_s - now_s))
                self._running[tasks[-1].task_id.value] = progress, duration_s
            self._framework.answer(offer, tasks)
        self._update_demand()

    def _on_finished(self, task_id: str) -> None:
        del self.held[task_id]
        progress, _ = self._running.pop(task_id)
        progress.running -= 1
        if not progress.advance():
            self._jobs.remove(progress)
            self.on_end(progress.job)
        self._update_demand()

    def _on_killed(self, task_id: str) -> None:
        del self.held[task_id]
        progress, duration_s = self._running.pop(task_id)
        progress.retry(duration_s)
        self._update_demand()


class ExecutorModel(Model):
    """RDD: one executor per running or pending task, kept until the job ends or it is revoked.

    Jobs run one at a time. Their stages are too short for an executor's idle timeout to expire.
    """

    def __init__(self, cluster: VirtualCluster, name: str) -> None:
        super().__init__(cluster, name)
        self._progress: _Progress | None = None
        self._idle: dict[str, None] = {}
        # The duration of each busy executor's task.
        self._busy: dict[str, float] = {}
        # The agent ID of each busy executor that the master is revoking.
        self._leaving: dict[str, str] = {}
        self._exiting: dict[str, pb.TaskInfo] = {}
        self._framework.on_asked_back = self._on_asked_back

    def submit(self, job: Job) -> None:
        self._progress = _Progress(job)
        self._progress.advance()
        self._dispatch()

    def _wanted(self) -> int:
        progress = self._progress
        return progress.running + len(progress.pending) if progress else 0

    def _missing(self) -> int:
        return max(0, self._wanted() - len(self.held))

    def _needs(self) -> list[Need]:
        return self._slot_needs(min(len(self.held), self._wanted()), self._missing())

    def _on_asked_back(self, asked: AskedBack) -> None:
        self._leaving.update((each, asked.agent_id) for each in asked.task_ids if each in self.held)
        self._dispatch()

    def _hand_back(self) -> None:
        """Release each revoked executor that is idle.

        If a revoked executor is busy, release another idle executor on the same agent instead.
        """
        for executor, agent_id in list(self._leaving.items()) if self._idle else ():
            spare = (
                each
                for each in self._idle
                if each not in self._leaving and self.held[each].agent_id.value == agent_id
            )
            if chosen := executor if executor in self._idle else next(spare, None):
                self._leaving.pop(executor, None)
                self._release(chosen)

    def _release(self, executor: str) -> None:
        del self._idle[executor]
        # Defer the kill, because its status update is delivered synchronously and would interrupt
        # the caller.
        self._exiting[executor] = self.held.pop(executor)
        self._loop.at(_on_grid(self._loop.now_s), self._kill, executor)

    def _kill(self, executor: str) -> None:
        # The master may have revoked the executor in the meantime.
        if executor in self._exiting:
            self._framework.kill(self._exiting[executor])

    def _on_offers(self) -> None:
        for offer in list(self._framework.offers.values()):
            count = min(self._slots(offer), self._missing())
            tasks = [self._new_task(_FOREVER_S) for _ in range(count)]
            self._idle.update(dict.fromkeys(task.task_id.value for task in tasks))
            self._framework.answer(offer, tasks)
        self._dispatch()

    def _dispatch(self) -> None:
        self._hand_back()
        progress = self._progress
        while progress and progress.pending and self._idle:
            executor, _ = self._idle.popitem()
            self._busy[executor] = progress.start_task()
            self._loop.after(self._busy[executor], self._on_finished, executor)
        self._declare()
        self._want_offers(self._missing() > 0)

    def _on_finished(self, executor: str) -> None:
        progress = self._progress
        if progress is None or self._busy.pop(executor, None) is None:
            return  # The executor was revoked.
        self._idle[executor] = None
        progress.running -= 1
        if not progress.advance():
            self._progress = None
            self._leaving.clear()
            for each in list(self._idle):
                self._release(each)
            self.on_end(progress.job)
        self._dispatch()

    def _on_killed(self, task_id: str) -> None:
        self.held.pop(task_id, None)
        self._exiting.pop(task_id, None)
        self._idle.pop(task_id, None)
        self._leaving.pop(task_id, None)
        if self._progress and task_id in self._busy:
            self._progress.retry(self._busy.pop(task_id))
        self._dispatch()


class GangModel(Model):
    """Torque: one node per rank, all started at once and released after an idle timeout."""

    is_preemptible = False

    def __init__(self, cluster: VirtualCluster, name: str) -> None:
        super().__init__(cluster, name)
        self._queue: deque[Job] = deque()
        self._idle_since_s: dict[str, float] = {}
        self._timed: set[str] = set()
        self._released: set[str] = set()
        self._refused = False
        # The cycle that makes an offer may also rescind a held one, so read all its events first.
        self._framework.on_offers = lambda: self._loop.after(0, lambda _: self._on_offers(), None)

    def submit(self, job: Job) -> None:
        self._queue.append(job)
        self._dispatch()

    def _on_offers(self) -> None:
        held = False
        for offer_id, offer in list(self._framework.offers.items()):
            if not self._slots(offer):
                self._framework.answer(offer, [], REFUSE_S)
            elif offer_id not in self._timed:
                held = True
                self._timed.add(offer_id)
                self._loop.after(HOLD_S, self._expire, offer_id)
        if held and self._refused:
            # The job may need the declined offers together with the new ones.
            self._refused = False
            self._want_offers(False)
        self._dispatch()

    def _expire(self, offer_id: str) -> None:
        self._timed.remove(offer_id)
        if offer_id in self._framework.offers:
            self._refused = True
            self._framework.answer(self._framework.offers[offer_id], [], REFUSE_S)

    def _dispatch(self) -> None:
        while self._queue and self._start_nodes(len(self._queue[0].stages[0])):
            job = self._queue.popleft()
            (ranks,) = job.stages
            nodes = list(self._idle_since_s)[: len(ranks)]
            for node in nodes:
                del self._idle_since_s[node]
            self._loop.after(max(ranks), self._on_finished, (job, nodes))
        self._declare()
        self._want_offers(bool(self._queue))
        if not self._queue:
            for offer in list(self._framework.offers.values()):
                self._framework.answer(offer, [], REFUSE_S)

    def _needs(self) -> list[Need]:
        idle = len(self._idle_since_s)
        if not self._queue:
            return self._slot_needs(len(self.held) - idle)
        missing = len(self._queue[0].stages[0]) - idle
        return self._slot_needs(len(self.held), missing, gang=True)

    def _start_nodes(self, ranks: int) -> bool:
        """Start nodes until `ranks` are idle, or start none and return False."""
        offers = list(self._framework.offers.values())
        if len(self._idle_since_s) + sum(map(self._slots, offers)) < ranks:
            return False
        for offer in offers:
            if count := min(self._slots(offer), max(0, ranks - len(self._idle_since_s))):
                tasks = [self._new_task(_FOREVER_S) for _ in range(count)]
                self._idle_since_s.update((t.task_id.value, self._loop.now_s) for t in tasks)
                self._framework.answer(offer, tasks, REFUSE_S)
        return True

    def _on_finished(self, ended: tuple[Job, list[str]]) -> None:
        job, nodes = ended
        self._idle_since_s.update(dict.fromkeys(nodes, self._loop.now_s))
        self._loop.after(IDLE_S, self._release, self._loop.now_s)
        self.on_end(job)
        self._dispatch()

    def _release(self, since_s: float) -> None:
        for node in [each for each, at_s in self._idle_since_s.items() if at_s <= since_s]:
            del self._idle_since_s[node]
            self._released.add(node)
            self._framework.kill(self.held[node])

    def _on_killed(self, task_id: str) -> None:
        if task_id not in self._released and self._idle_since_s.pop(task_id, None) is None:
            raise BenchFailed(f"busy Torque node {task_id} was revoked, which is not modelled")
        self._released.discard(task_id)
        del self.held[task_id]
