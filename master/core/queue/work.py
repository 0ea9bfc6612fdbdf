"""Merge the master's tasks, the allocator's queue and the job scheduler's jobs into one list."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from master.core import explain
from master.core.roles import need_findings
from master.core.state.cluster import Cluster
from master.core.state.records import Framework, Task
from mesos_py.allocation import Need, Queued
from mesos_py.base.clock import Now
from mesos_py.model.messages import untyped
from mesos_py.model.queued_jobs import QueuedJob
from mesos_py.model.task_states import is_terminal
from mesos_py.security.authorization.launches import effective_user

# For each cause of the job scheduler: the state, and a reason that discloses nothing about the job.
_CAUSES: Final = {
    "resources": ("waiting", "waits for resources"),
    "queue": ("waiting", "waits behind the owner's earlier submissions"),
    "hold": ("held", "on hold"),
    "deferred": ("deferred", "waits for its start time"),
    "dependency": ("blocked", "waits for other jobs"),
    "limit": ("blocked", "waits for its own running tasks"),
    "unreachable": ("blocked", "waits for an unreachable agent"),
    "backoff": ("blocked", "waits to try again after a failure"),
}
_OTHER_CAUSE: Final = ("blocked", "cannot start yet")


@dataclass(slots=True)
class Work:
    """The running tasks or the waiting tasks of a job or of a framework's need.

    Attributes:
        user: The user whose share the work uses.
        unix_user: The user of the framework, on whom the permission to view the work depends.
        size: The scalars of one waiting task, in thousandths.
        detail: A more exact reason, only for callers that may view the work in full.
    """

    state: str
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


def by_end(found: Iterable[Work]) -> list[Work]:
    """Sort running work, with the work that ends first at the top."""
    return sorted(found, key=lambda work: work.until_s)


def running(c: Cluster, jobs: Sequence[QueuedJob]) -> Iterator[Work]:
    """Yield the running work. The cluster may change between two items."""
    by_name = {(each.framework_id, each.job): each for each in jobs}
    for framework in list(c.frameworks.values()):
        groups: defaultdict[tuple[str, str], list[Task]] = defaultdict(list)
        for task in framework.tasks.values():
            if not is_terminal(task.state):
                groups[task.unit.service or task.unit.need, framework.user_of(task)].append(task)
        for (name, _), tasks in groups.items():
            work = _of_framework(c, "running", framework, name)
            work.tasks, work.is_service = tasks, bool(tasks[0].unit.service)
            work.until_s = max(task.until_s for task in tasks)
            if job := by_name.get((framework.framework_id, name)):
                work.job, work.name = job, job.name
            yield work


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
        if work.state == "waiting":
            place = places.get((job.framework_id, job.need), place)
        if job.cause == "resources" and place < len(queue):
            work.queued = queue[place]
        found.append((place + (work.state != "waiting"), work))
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
        work = _of_framework(c, "waiting", framework, "")
        work.reason = "accepts resources, but has not said what it needs"
        yield work


def _of_framework(c: Cluster, state: str, framework: Framework, part: str) -> Work:
    name, unix_user = framework.info.name, effective_user(framework.info.user)
    name = name if part in ("", name) else f"{name} ({part})"
    return Work(state, c.user_of(framework), unix_user, name, framework.framework_id)


def _of_need(c: Cluster, framework: Framework, need: Need, count: int) -> Work:
    work = _of_framework(c, "waiting", framework, need.name)
    work.waiting, work.size, work.limit_s = count, need.resources.scalars, need.max_task_s
    work.is_service, work.reason = need.service, _CAUSES["resources"][1]
    return work


def _of_job(c: Cluster, job: QueuedJob) -> Work:
    state, reason = _CAUSES.get(job.cause, _OTHER_CAUSE)
    user = (job.owner if c.options.authenticate_jobs else "") or job.user
    work = Work(state, user, job.user, job.name, job.framework_id, job, job.is_service)
    work.waiting, work.size, work.limit_s = job.waiting, job.size, job.limit_s
    work.reason, work.detail = reason, untyped(job.reason, job.framework_id)
    return work
