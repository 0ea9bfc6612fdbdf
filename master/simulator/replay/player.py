"""Run a trace's jobs on a virtual cluster, with one framework per role."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final

from master.simulator.cluster import VirtualCluster, VirtualFramework
from master.simulator.events import EventLoop
from master.simulator.metrics import Json, percentile
from master.simulator.replay.scenario import Scenario, count_fitting
from master.simulator.replay.trace import TraceJob
from mesos_py.cell.transaction import Transaction
from mesos_py.resources import Resources
from mesos_py.v1.types_pb2 import TaskInfo

# How far past blocked jobs a role looks for others that fit.
LOOKAHEAD: Final = 100


@dataclass(frozen=True, slots=True)
class Start:
    """The start of `count` tasks of a job. A gang's wait counts once, and other waits per task."""

    job: TraceJob
    count: int
    wait_s: float


@dataclass(slots=True, eq=False)
class _Queued:
    job: TraceJob
    left: int


class _Role:
    """A framework that runs its jobs in order of submission, skipping those that do not fit.

    Offers decide whose turn it is. A gang then takes its resources with a transaction, because the
    allocator may have divided them among several roles.
    """

    def __init__(
        self, cluster: VirtualCluster, role: str, gangs: bool, on_start: Callable[[Start], None]
    ) -> None:
        self.framework = VirtualFramework(cluster, role, watch=gangs)
        self.framework.on_offers = lambda: cluster.loop.after(0, self._take_turn, None)
        self.has_gangs = gangs
        self._loop = cluster.loop
        self._on_start = on_start
        self._queue: deque[_Queued] = deque()
        self._reviving = False

    def submit(self, job: TraceJob) -> None:
        self._queue.append(_Queued(job, job.count))
        if len(self._queue) <= LOOKAHEAD:
            self.revive()

    def revive(self) -> None:
        """Ask again for declined resources, once for all changes of this instant."""
        if self._queue and not self._reviving:
            self._reviving = True
            self._loop.after(0, self._revive_now, None)

    def _revive_now(self, _: None) -> None:
        self._reviving = False
        self.framework.set_needs_offers(bool(self._queue))

    def _take_turn(self, _: None) -> None:
        window = list(islice(self._queue, LOOKAHEAD))
        for offer in list(self.framework.offers.values()):
            free = Resources.from_proto("offer", offer.resources)
            self.framework.answer(offer, self._fill(free, window))
        if self.has_gangs:
            self._start_gangs(window)
        waiting = [queued for queued in window if queued.left]
        more = len(self._queue) > len(window) > len(waiting)
        for _queued in window:
            self._queue.popleft()
        self._queue.extendleft(reversed(waiting))
        if more:
            self.revive()
        elif not self._queue:
            self.framework.set_needs_offers(False)

    def _fill(self, free: Resources, window: Iterable[_Queued]) -> list[TaskInfo]:
        tasks = []
        for queued in window:
            job = queued.job
            if queued.left and not job.gang and free.contains(job.each):
                count = min(queued.left, count_fitting(free, job.each))
                tasks += [self.framework.new_task(job.each, job.duration_s) for _ in range(count)]
                free -= _times(job.each, count)
                self._started(queued, count)
        return tasks

    def _start_gangs(self, window: Iterable[_Queued]) -> None:
        room: dict[Resources, dict[str, int]] = {}
        for queued in window:
            job = queued.job
            if not job.gang:
                continue
            view = self.framework.view()
            if job.each not in room:
                room[job.each] = {a.id: n for a in view if (n := count_fitting(a.free, job.each))}
            fitting, left = room[job.each], job.count
            if sum(fitting.values()) < left:
                continue
            transaction = Transaction(view, gang=True)
            for agent_id in sorted(fitting, key=fitting.__getitem__):
                if count := min(left, fitting[agent_id]):
                    task = self.framework.new_task(_times(job.each, count), job.duration_s)
                    transaction.launch(task, view.agents[agent_id])
                    left -= count
            if self.framework.commit(transaction).launched:
                self._started(queued, job.count)
            room.clear()

    def _started(self, queued: _Queued, count: int) -> None:
        queued.left -= count
        self._on_start(Start(queued.job, count, self._loop.now_s - queued.job.submit_s))


def _times(each: Resources, count: int) -> Resources:
    return Resources({name: count * milli for name, milli in each.scalars.items()})


def play(
    jobs: Sequence[TraceJob], scenario: Scenario, progress: Callable[[int], None] = lambda _: None
) -> list[Start]:
    """Replay jobs until nothing more can run. `progress` receives the count of each start."""
    loop = EventLoop()
    cluster = VirtualCluster(loop, scenario.allocator, scenario.options)
    for _ in range(scenario.agents):
        cluster.add_agent(scenario.each)
    starts: list[Start] = []

    def started(start: Start) -> None:
        starts.append(start)
        progress(start.count)

    def finished(_: str) -> None:
        # A gang may fit now even if the freed resources are ones that its role has declined.
        for each in gang_roles:
            each.revive()

    with_gangs = {job.role for job in jobs if job.gang}
    names = sorted({job.role for job in jobs})
    roles = {name: _Role(cluster, name, name in with_gangs, started) for name in names}
    gang_roles = [role for role in roles.values() if role.has_gangs]
    for role in roles.values():
        role.framework.on_finished = finished
    cluster.settle()
    for job in jobs:
        loop.at(job.submit_s, roles[job.role].submit, job)
    loop.run()
    return starts


def summarize(jobs: Sequence[TraceJob], starts: Sequence[Start], total: Resources | None) -> Json:
    """Return the waits and usage, overall and by role. Utilization needs the cluster's `total`."""
    makespan_s = max((s.job.submit_s + s.wait_s + s.job.duration_s for s in starts), default=0.0)
    roles: dict[str, tuple[list[TraceJob], list[Start]]] = {}
    for job in jobs:
        roles.setdefault(job.role, ([], []))[0].append(job)
    for start in starts:
        roles[start.job.role][1].append(start)
    return {
        "makespan_s": makespan_s,
        **_summarize_part(jobs, starts, total, makespan_s),
        "roles": {name: _summarize_part(*roles[name], total, makespan_s) for name in sorted(roles)},
    }


def _summarize_part(
    jobs: Sequence[TraceJob], starts: Sequence[Start], total: Resources | None, makespan_s: float
) -> Json:
    waits = sorted(s.wait_s for s in starts for _ in range(1 if s.job.gang else s.count))
    tasks = sum(job.count for job in jobs)

    def utilization(name: str, milli: int) -> float:
        used = sum(s.count * s.job.duration_s * s.job.each.scalars.get(name, 0) for s in starts)
        return used / (milli * makespan_s) if makespan_s else 0.0

    return {
        "jobs": len(jobs),
        "tasks": tasks,
        "never_started": tasks - sum(start.count for start in starts),
        "wait_mean_s": sum(waits) / len(waits) if waits else None,
        "wait_p90_s": percentile(waits, 0.9) if waits else None,
        "wait_max_s": waits[-1] if waits else None,
        "utilization": {
            name: utilization(name, milli)
            for name, milli in (total.scalars if total else {}).items()
        },
    }


def replay(
    jobs: Sequence[TraceJob], scenario: Scenario, progress: Callable[[int], None] = lambda _: None
) -> Json:
    """Replay jobs and return the scenario with its summary."""
    starts = play(jobs, scenario, progress)
    return {
        "name": scenario.name,
        "allocator": scenario.allocator,
        "agents": scenario.agents,
        "agent_resources": scenario.each.to_json(),
        **summarize(jobs, starts, _times(scenario.each, scenario.agents)),
    }


def recorded(jobs: Sequence[TraceJob]) -> Json | None:
    """Summarize the jobs whose waits the trace records, or return None if there are none."""
    starts = [Start(job, job.count, job.wait_s) for job in jobs if job.wait_s is not None]
    known = [start.job for start in starts]
    return {"name": "recorded", **summarize(known, starts, None)} if starts else None
