"""Merge the master's tasks, the allocator's queue and the job scheduler's jobs into one list."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from master.core import explain
from master.core.queue import absences
from master.core.roles import need_findings
from master.core.state.cluster import Cluster
from master.core.state.records import Framework, Task
from mesos_py.allocation import Need, Queued
from mesos_py.base.clock import Now
from mesos_py.base.local_hosts import agent_name
from mesos_py.model.messages import untyped
from mesos_py.model.queued_jobs import QueuedJob
from mesos_py.model.run_states import RunState
from mesos_py.model.run_tasks import of_mesos_state
from mesos_py.model.task_states import is_terminal
from mesos_py.model.work_names import JOB_FRAMEWORK_ID
from mesos_py.security.authorization.launches import effective_user

# For each cause of the job scheduler, a reason that discloses nothing about the job.
_REASONS: Final = {
    "resources": "waits for resources",
    "queue": "waits behind the owner's earlier submissions",
    "hold": "on hold",
    "deferred": "waits for its start time",
    "dependency": "waits for other jobs",
    "limit": "waits for its own running tasks",
    "backoff": "waits to try again after a failure",
}
_OTHER_REASON: Final = "cannot start yet"
_ABSENT_REASON: Final = "the master has no connection to its agent"
# The documented `state` of an entry, by its state and cause. Any other pair is "blocked".
_COARSE_STATES: Final = {
    (RunState.RUNNING, ""): "running",
    (RunState.STOPPING, ""): "running",
    (RunState.STARTING, ""): "waiting",
    (RunState.WAITING, ""): "waiting",
    (RunState.WAITING, "resources"): "waiting",
    (RunState.WAITING, "queue"): "waiting",
    (RunState.HELD, "hold"): "held",
    (RunState.HELD, "deferred"): "deferred",
}
_STATES: Final = {each.value: each for each in RunState}


@dataclass(slots=True)
class Work:
    """The tasks of a job, or of a framework's need, that are in one state.

    Attributes:
        user: The user whose share the work uses.
        unix_user: The user of the framework, on whom the permission to view the work depends.
        tasks: The tasks that the master has a record of.
        waiting: The number of other tasks, which have not launched or are on an absent agent.
        size: The scalars of one of those other tasks, in thousandths.
        detail: A more exact reason, only for callers that may view the work in full.
    """

    run_state: RunState
    user: str
    unix_user: str
    name: str
    framework_id: str
    job: QueuedJob | None = None
    is_service: bool = False
    tasks: Sequence[Task] = ()
    until_s: float = 0.0
    waiting: int = 0
    size: Mapping[str, int] = field(default_factory=dict)
    limit_s: float | None = None
    reason: str = ""
    detail: str = ""
    queued: Queued | None = None

    @property
    def state(self) -> str:
        """The documented `state`."""
        return _COARSE_STATES.get((self.run_state, self.job.cause if self.job else ""), "blocked")


def by_end(found: Iterable[Work]) -> list[Work]:
    """Sort launched work, with the work that ends first at the top, and starting work last."""
    return sorted(found, key=lambda work: (work.run_state is RunState.STARTING, work.until_s))


def launched(c: Cluster, jobs: Sequence[QueuedJob], now: Now) -> Iterator[Work]:
    """Yield the work that has tasks. The cluster may change between two items."""
    listed: set[Task] = set()
    # These entries come last, because they also get the tasks that were launched since `jobs`.
    starting: dict[tuple[str, str], Work] = {}
    for job in jobs:
        if job.task_ids is not None:
            work = _of_launched_job(c, job, job.task_ids, now)
            listed.update(work.tasks)
            if job.run_state == RunState.STARTING and job.task_ids:
                starting[job.framework_id, job.job] = work
            else:
                yield work
    by_name = {(each.framework_id, each.job): each for each in jobs}
    for framework in list(c.frameworks.values()):
        tasks = [t for t in framework.tasks.values() if not (t in listed or is_terminal(t.state))]
        # An unreachable task that the job scheduler does not list has been given up.
        if not JOB_FRAMEWORK_ID.fullmatch(framework.framework_id):
            tasks += framework.unreachable_tasks.values()
        groups: defaultdict[tuple[str, str, RunState], list[Task]] = defaultdict(list)
        for task in tasks:
            name = task.unit.service or task.unit.need
            groups[name, framework.user_of(task), _state_of(c, task)].append(task)
        for (name, _, state), group in groups.items():
            key = framework.framework_id, name
            if state is RunState.STARTING and key in starting:
                starting[key].tasks = [*starting[key].tasks, *group]
                continue
            work = _of_framework(c, state, framework, name)
            work.tasks, work.is_service = group, bool(group[0].unit.service)
            work.until_s = max(task.until_s for task in group)
            # A starting task was launched after the job scheduler answered. Any other task that it
            # did not list has been given up, so that task's state is not the state of its job.
            if state is RunState.STARTING and (owner := by_name.get(key)):
                work.job, work.name = owner._replace(cause=""), owner.name
            if state is RunState.OUT_OF_CONTACT:
                work.reason, work.detail = _ABSENT_REASON, _absence(c, group[0].agent_id, now)
            yield work
    yield from starting.values()


def _of_launched_job(c: Cluster, job: QueuedJob, task_ids: Sequence[str], now: Now) -> Work:
    work, framework = _of_job(c, job), c.frameworks.get(job.framework_id)
    tasks = list(filter(None, map(framework.tasks.get, task_ids))) if framework else []
    work.tasks, work.waiting = tasks, len(task_ids) - len(tasks)
    work.until_s = max((task.until_s for task in tasks), default=math.inf)
    work.reason = ""
    if tasks or job.ends_s:
        work.limit_s = None
    if job.absent_agent:
        work.reason = _ABSENT_REASON
        work.detail = untyped(
            job.reason + absences.deadline_note(c, job.absent_agent, now), job.framework_id
        )
    return work


def _state_of(c: Cluster, task: Task) -> RunState:
    """Return the state of a live task that the job scheduler has not listed."""
    agent = c.agents.get(task.agent_id)
    is_connected = agent is not None and agent.connected
    return of_mesos_state(task.state) if is_connected else RunState.OUT_OF_CONTACT


def _absence(c: Cluster, agent_id: str, now: Now) -> str:
    if (agent := c.agents.get(agent_id)) is None:
        return ""
    how = "disconnected" if agent.unreachable is None else "unreachable"
    return f"{agent_name(agent.host.hostname)} is {how}{absences.deadline_note(c, agent_id, now)}"


def waiting(c: Cluster, jobs: Sequence[QueuedJob], now: Now) -> list[Work]:
    """List the waiting work in the allocator's order, followed by the work that cannot start."""
    queue = c.allocator.queue(c.ledger, now.monotonic_s)
    of_jobs = {each.framework_id for each in jobs}
    places: dict[tuple[str, str], int] = {}
    found: list[tuple[int, Work]] = []
    for place, entry in enumerate(queue):
        places.setdefault((entry.framework_id, entry.need.name), place)
        if entry.framework_id not in of_jobs and entry.framework_id in c.frameworks:
            work = _of_need(c, c.frameworks[entry.framework_id], entry.need, entry.count)
            work.queued = entry
            found.append((place, work))
    for job in (each for each in jobs if each.waiting):
        work, place = _of_job(c, job), len(queue)
        if is_competing := work.state == "waiting":
            place = places.get((job.framework_id, job.need), place)
        if job.cause == "resources" and place < len(queue):
            work.queued = queue[place]
        found.append((place + (not is_competing), work))
    listed = of_jobs.union(each.framework_id for each in queue)
    for framework in c.frameworks.values():
        if framework.framework_id not in listed and explain.is_waiting(c, framework, now):
            found += ((len(queue), each) for each in _outside_queue(c, framework))
    ordered = [work for _, work in sorted(found, key=lambda each: each[0])]
    _explain_misfits(c, ordered, now)
    return ordered


def _explain_misfits(c: Cluster, listed: Sequence[Work], now: Now) -> None:
    """Add details where the allocator gives no reason, as for a task that no agent can hold."""
    unexplained = [(w, w.queued.need) for w in listed if w.queued and not w.queued.reason]
    for work, need in unexplained[: explain.MAX_REASONS]:
        # Only the job scheduler knows why a job is tied to some agents, as by a volume.
        is_explained = work.detail and (need.agent_id or need.where)
        if not is_explained and (framework := c.frameworks.get(work.framework_id)) is not None:
            work.detail = next(iter(need_findings.unmet(c, framework, need, now)), work.detail)


def _outside_queue(c: Cluster, framework: Framework) -> Iterator[Work]:
    """Yield the work of a waiting framework for which the allocator lists nothing."""
    for need in need_findings.uncovered(c, framework):
        work = _of_need(c, framework, need, need.count)
        work.detail = next(iter(framework.needs.reductions), "")
        yield work
    if not framework.requests:
        work = _of_framework(c, RunState.WAITING, framework, "")
        work.reason = "accepts resources, but has not said what it needs"
        yield work


def _of_framework(c: Cluster, state: RunState, framework: Framework, part: str) -> Work:
    name, unix_user = framework.info.name, effective_user(framework.info.user)
    name = name if part in ("", name) else f"{name} ({part})"
    return Work(state, c.user_of(framework), unix_user, name, framework.framework_id)


def _of_need(c: Cluster, framework: Framework, need: Need, count: int) -> Work:
    work = _of_framework(c, RunState.WAITING, framework, need.name)
    work.waiting, work.size, work.limit_s = count, need.resources.scalars, need.max_task_s
    work.is_service, work.reason = need.service, _REASONS["resources"]
    return work


def _of_job(c: Cluster, job: QueuedJob) -> Work:
    state, reason = _STATES[job.run_state], _REASONS.get(job.cause, _OTHER_REASON)
    user = (job.owner if c.options.authenticate_jobs else "") or job.user
    work = Work(state, user, job.user, job.name, job.framework_id, job, job.is_service)
    work.waiting, work.size, work.limit_s = job.waiting, job.size, job.limit_s
    work.reason, work.detail = reason, untyped(job.reason, job.framework_id)
    return work
