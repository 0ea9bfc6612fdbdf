"""Describe a shared-state scheduler's demand as `Need` objects, within the master's limits."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from itertools import chain
from typing import Final, NamedTuple

from mesos_py.cell.job import Job
from mesos_py.cell.transaction import Transaction
from mesos_py.cell.view import CellView
from mesos_py.model.task_states import TASK_UNKNOWN, TASK_UNREACHABLE, TERMINAL
from mesos_py.model.task_units import UnitLabels, is_preemptible, unit_labels
from mesos_py.resources import Resources
from mesos_py.scheduler.needs import MAX_BYTES, MAX_NEEDS, Need, requests_of
from mesos_py.v1.cell_pb2 import CommitResult
from mesos_py.v1.types_pb2 import TaskInfo, TaskStatus

# An upper bound on the protobuf tag and length bytes that precede each `Need` in a call.
_FRAMING_BYTES: Final = 4

type NeedFor = Callable[[Job, TaskInfo], Need | None]


class Running(NamedTuple):
    """The size and role of a launched task.

    `agent_id` is set only if the task has placement constraints.
    """

    resources: Resources
    role: str = ""
    agent_id: str = ""
    is_service: bool = False


def total_needs(
    running: Mapping[Running, int],
    waiting: Iterable[Need],
    max_needs: int = MAX_NEEDS,
    max_bytes: int = MAX_BYTES,
) -> list[Need]:
    """Return the resource requests for running and then waiting tasks, truncated to the limits.

    The master matches a framework's resources to its requests in order. Running tasks that are tied
    to an agent are therefore listed first. Otherwise their resources could be matched to a request
    for any agent, and these tasks would appear to be waiting.
    """
    if len(running) > max_needs // 2:
        merged: Counter[Running] = Counter()
        for key, count in running.items():
            merged[key._replace(agent_id="")] += count
        running = merged
    keys = sorted(
        running,
        key=lambda key: (not key.agent_id, key.agent_id, key.is_service, str(key.resources)),
    )
    launched = [
        Need(
            "running",
            k.resources,
            running[k],
            k.role,
            k.agent_id,
            service=k.is_service,
            surge=k.is_service,
        )
        for k in keys
    ]
    needs: list[Need] = []
    for need in chain(launched, waiting):
        max_bytes -= requests_of([need])[0].ByteSize() + _FRAMING_BYTES
        if max_bytes < 0 or len(needs) >= max_needs:
            break
        needs.append(need)
    return needs


def default_need(job: Job, task: TaskInfo) -> Need | None:
    """Build a `Need` from a task's scalar resources, time limit, scheduling labels and agent.

    Returns None for a task that names reserved resources, which are never revoked.
    """
    resources = Resources.from_proto("resources", task.resources)
    if resources.has_reserved or not resources.scalars:
        return None
    unit = unit_labels(task.labels)
    return Need(
        job.name,
        Resources(resources.scalars),
        role=job.role,
        agent_id=task.agent_id.value,
        max_task_s=max(0, task.max_completion_time.nanoseconds) / 1e9 or None,
        priority=unit.priority,
        service=bool(unit.service),
        preemptible=task.HasField("revocation_cost") and is_preemptible(task.revocation_cost),
    )


class Demand:
    """The resource demand of a `JobLoop`: its queued jobs and its launched tasks.

    Attributes:
        changed: Whether tasks were added or removed since the last call of `needs`.
    """

    def __init__(self, need_for: NeedFor) -> None:
        self._need_for = need_for
        self.changed = False
        self._agents = 0
        # The resource request of each task, by job and task ID. Equal requests in a job share one
        # object, so that they can be compared by identity.
        self._units: dict[Job, dict[str, Need | None]] = {}
        self._running: dict[str, tuple[str, Running]] = {}
        # The IDs of live tasks in pending transactions. They are tracked because a task can end
        # before its transaction's final result arrives.
        self._committing: set[str] = set()

    def only_need(self, job: Job) -> Need | None:
        """Return the `Need` that all remaining tasks of a job share, or None if they differ."""
        units = self._units_of(job)
        found = (units.get(task.task_id.value) for task in job.tasks)
        first = next(found, None)
        return first if all(unit is first for unit in found) else None

    def label_claims(self, job: Job, transaction: Transaction) -> None:
        """Label each task in a transaction with the name of its `Need`.

        The label keeps a job from taking resources that the master has set aside for another job.
        """
        units = self._units_of(job)
        for task in (claim.task for claim in transaction.message.claims):
            unit = units.get(task.task_id.value)
            if unit is not None and not unit_labels(task.labels).need:
                UnitLabels(need=unit.name).add_to(task)

    def on_commit(self, transaction: Transaction) -> None:
        """Record a transaction that is about to be sent."""
        self._committing.update(claim.task.task_id.value for claim in transaction.message.claims)

    def on_result(self, job: Job, transaction: Transaction, result: CommitResult) -> None:
        """Record a transaction's final result.

        Call this before the launched tasks are removed from `job.tasks`.
        """
        rejected, units = {each.task_id for each in result.rejections}, self._units_of(job)
        for task in (claim.task for claim in transaction.message.claims):
            task_id, agent_id = task.task_id.value, task.agent_id.value
            alive = task_id in self._committing and task_id not in rejected
            self._committing.discard(task_id)
            if not alive or (unit := units.get(task_id)) is None:
                continue
            # `place` may have changed the task's size.
            size = Resources(Resources.from_proto("resources", task.resources).plain.scalars)
            tied = unit.agent_id or unit.hosts or unit.attributes or unit.avoid
            if size:
                key = Running(size, transaction.role, agent_id if tied else "")
                self._running[task_id] = agent_id, key
        self.changed = True

    def on_status(self, status: TaskStatus) -> None:
        """Drop a task that no longer holds resources."""
        if status.state in TERMINAL or status.state in (TASK_UNREACHABLE, TASK_UNKNOWN):
            self._committing.discard(status.task_id.value)
            self.changed |= self._running.pop(status.task_id.value, None) is not None

    def is_outdated(self, view: CellView) -> bool:
        """Return whether the tasks or the number of agents changed since the last `needs` call."""
        return self.changed or len(view.agents) != self._agents

    def needs(
        self, jobs: Iterable[Job], view: CellView, max_needs: int, max_bytes: int
    ) -> list[Need]:
        """Return the `Need` list for the running tasks and the remaining tasks of `jobs`."""
        self.changed, self._agents = False, len(view.agents)
        self._units = {job: self._units_of(job) for job in jobs}
        # Skip tasks on agents that the master does not know. After a failover, the new master would
        # never report the end of these tasks.
        running = Counter(key for agent, key in self._running.values() if agent in view.agents)
        ordered = sorted(self._units, key=lambda job: -job.precedence)
        waiting = (need for job in ordered for need in self._waiting(job))
        return total_needs(running, waiting, max_needs, max_bytes)

    def _waiting(self, job: Job) -> list[Need]:
        units = [self._units[job].get(task.task_id.value) for task in job.tasks]
        counts = Counter(map(id, units))
        if job.gang and len(counts) > 1:
            # Declare no demand for a gang whose tasks differ. A `Need` has only one task size, and
            # preempting for part of a gang would kill tasks without letting the gang start.
            return []
        distinct = {id(unit): unit for unit in units if unit is not None}
        needs = [replace(unit, count=counts[key], gang=job.gang) for key, unit in distinct.items()]
        if job.gang:
            return needs
        return [replace(each, per_agent=0, same="", same_is_preferred=False) for each in needs]

    def _units_of(self, job: Job) -> dict[str, Need | None]:
        if job not in self._units:
            shared: dict[Need, Need] = {}
            units: dict[str, Need | None] = {}
            for task in job.tasks:
                if (unit := self._need_for(job, task)) is not None:
                    hosts, avoid = _names(unit.hosts), _names(unit.avoid)
                    name = unit_labels(task.labels).need or job.name
                    unit = replace(unit, name=name, role=job.role, hosts=hosts, avoid=avoid)
                    unit = shared.setdefault(unit, unit)
                units[task.task_id.value] = unit
            self._units[job] = units
        return self._units[job]


def _names(given: Collection[str]) -> Collection[str]:
    """Convert names to a frozenset. Return a bare string as is, so that validation rejects it."""
    return given if isinstance(given, str) else frozenset(given)
