"""Keep the retries of the queue's jobs away from the agents on which they failed."""

from __future__ import annotations

import math
from dataclasses import dataclass, field

import numpy as np

from frameworks.flow.core.planner import Planner
from frameworks.flow.core.records import Job, Task
from frameworks.flow.core.slots import fitting
from frameworks.flow.core.tasks import WAITING
from mesos_py.scheduler.avoidance import REVIEW_S, Avoidance


@dataclass(slots=True)
class _Failures:
    avoidance: Avoidance = field(default_factory=Avoidance)
    # When to next recompute which agents each retry in the job must avoid. Tasks that have just
    # failed are listed in `recent`, and are updated without waiting for this time.
    review_s: float = -math.inf
    recent: list[Task] = field(default_factory=list)


class Retries:
    """Tracks the agents on which each unfinished job has failed. This state is only in memory."""

    def __init__(self, planner: Planner) -> None:
        self._machines, self._table = planner.machines, planner.tasks
        self._jobs: dict[Job, _Failures] = {}

    def failed(self, task: Task, ready_s: float) -> None:
        """Record a failure, before the task is queued again."""
        failures = self._jobs.setdefault(task.job, _Failures())
        agent_id = self._table.agent_ids[task.row]
        if agent_id not in failures.avoidance.suspects:
            failures.review_s = -math.inf
        failures.avoidance.failed(task.index, agent_id, ready_s)
        failures.recent.append(task)

    def succeeded(self, task: Task) -> None:
        """Record a task's success. Call this before the task is removed from the `TaskTable`."""
        if (failures := self._jobs.get(task.job)) is not None:
            failures.avoidance.succeeded(task.index, self._table.agent_ids[task.row])

    def review(self, now_s: float) -> None:
        """Update the agents that waiting retries avoid."""
        self._jobs = {job: each for job, each in self._jobs.items() if job.unfinished}
        for job, failures in self._jobs.items():
            tasks, failures.recent = failures.recent, []
            if now_s >= failures.review_s:
                tasks, failures.review_s = job.tasks, now_s + REVIEW_S
            self._review(job, [t for t in tasks if t.code is None], failures.avoidance, now_s)

    def _review(self, job: Job, tasks: list[Task], avoidance: Avoidance, now_s: float) -> None:
        machines, table = self._machines, self._table
        waiting = [task for task in tasks if task.attempt and table.state[task.row] == WAITING]
        if not waiting:
            return
        needs = table.needs()[table.shape[waiting[0].row]]
        nodes = np.flatnonzero(fitting(machines.total, needs) * machines.in_service)
        if job.spec.hosts:
            nodes = np.intersect1d(nodes, machines.find(job.spec.hosts)[1])
        if job.spec.image:
            nodes = np.setdiff1d(nodes, list(machines.without_images))
        suitable = {machines.agents[node].id for node in nodes.tolist()}
        occupied = {table.agent_ids[task.row] for task in tasks}
        for task in waiting:
            # A retry prefers agents where it has not failed, even if the job's other tasks occupy
            # them. Let it wait indefinitely for those agents only if it is the last retry or some
            # task has ended. Otherwise, the other tasks may be servers that never exit. `mesos-py
            # run` has the same rule.
            patient = task.attempt == job.spec.retries or job.unfinished < job.spec.instances
            busy = occupied if patient else ()
            table.avoid(task.row, avoidance.avoided(task.index, now_s, suitable, busy))
