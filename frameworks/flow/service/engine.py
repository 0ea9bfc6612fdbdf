"""The queue together with its database and solver. One thread makes all calls."""

from __future__ import annotations

import json
import re
import secrets
import time
from collections import deque
from collections.abc import Iterable
from typing import Any, Final

import numpy as np

from frameworks.flow.core import sizing, views
from frameworks.flow.core.claims import template_of
from frameworks.flow.core.demand import needs_of
from frameworks.flow.core.explain import explain
from frameworks.flow.core.jobs import JobSpec, parse_job
from frameworks.flow.core.planner import Planner
from frameworks.flow.core.queue import Queue
from frameworks.flow.core.records import Job, Task
from frameworks.flow.service.store import Store
from frameworks.flow.solvers.race import Solver, SolverFailed
from mesos_py.cell.transaction import Transaction
from mesos_py.cell.view import CellView
from mesos_py.errors import InvalidValue, NotFound, Unavailable
from mesos_py.scheduler.needs import Need
from mesos_py.telemetry import logs
from mesos_py.v1.scheduler_pb2 import Event

log = logs.get("flow")

MAX_TASKS: Final = 1_000_000
# Finished jobs are forgotten, oldest first, beyond either limit.
MAX_FINISHED_JOBS: Final = 1000
MAX_FINISHED_TASKS: Final = 200_000
# After a solver failure, rounds leave out the running tasks, which makes them much smaller.
PINNED_S: Final = 30.0
_TASK: Final = re.compile(r"(.+)\.([0-9]{1,9})(-r[0-9]+)?")


class Engine:
    """Applies requests and events to the queue, and stores the changes before returning.

    Raises StoreFailed if that is impossible. Without a store, the queue lasts only as long as the
    process.
    """

    def __init__(self, planner: Planner, store: Store | None, solver: Solver) -> None:
        self.queue = Queue(planner, secrets.token_hex(6))
        self._planner, self._store, self._solver = planner, store, solver
        # Wall-clock time is comparable across restarts, but must not jump.
        self._clock_offset_s = time.time() - time.monotonic()
        self._finished: deque[Job] = deque()
        self._finished_tasks = 0
        self._pinned_until_s = self._round_s = 0.0
        self._error = ""
        if store is not None:
            self._restore(store)

    def submit(self, spec: JobSpec, document: str) -> dict[str, Any]:
        """Complete a job's size from the current agents, and `accept` the job."""
        given = json.loads(document)
        if "gpus" in given or "mem" not in given:
            fields = sizing.resolved(given, self._planner.machines.agents.values())
            spec, document = parse_job(fields), json.dumps(fields)
        return self.accept(spec, document)

    def accept(self, spec: JobSpec, document: str) -> dict[str, Any]:
        """Queue a job as it is. Raises InvalidValue, or Unavailable if the queue is full."""
        self._planner.policy.check(spec)
        template_of(spec)
        if (queued := len(self._planner.tasks)) + spec.instances > MAX_TASKS:
            raise Unavailable(f"the queue has {queued} unfinished tasks; the limit is {MAX_TASKS}")
        prefix, now_s = re.sub(r"[^A-Za-z0-9_-]+", "_", spec.name).lstrip("-") or "job", self._now()
        if self._store is None:
            # Nothing counts the jobs of separate processes, yet users name tasks by their IDs.
            job_id = f"{prefix}-{secrets.token_hex(3)}"
        else:
            job_id = self._store.add_job(prefix, now_s, document)
        job = self.queue.submit(job_id, spec, now_s)
        log.debug("accepted a job", job=job.id, tasks=spec.instances)
        return {"job": job.id, "warnings": views.warnings_for(spec, self._planner.machines)}

    def kill(self, job_id: str) -> dict[str, Any]:
        """Start killing a job, unless it has ended. Raises NotFound."""
        job = self._job(job_id)
        if job.unfinished:
            if self._store is not None:
                self._store.mark_killed(job.id)
            self.queue.kill(job)
        return views.job_view(self._planner.tasks, job)

    def status(self) -> dict[str, Any]:
        """Summarize the scheduler and all jobs."""
        machines, queue = self._planner.machines, self.queue
        agents = [machines.agents[node] for node in np.flatnonzero(machines.usable).tolist()]
        return {
            "agents": len(agents),
            "agents_measured": sum(agent.network is not None for agent in agents),
            "kernel": self._solver.kernel,
            "solved": dict(self._solver.wins),
            "round_seconds": self._round_s,
            "error": self._error,
            "preemptions": queue.preemptions,
            "migrations": queue.migrations,
            "jobs": [views.job_view(self._planner.tasks, job) for job in queue.jobs.values()],
        }

    def describe(self, job_id: str, with_tasks: bool) -> dict[str, Any]:
        """Summarize one job. Raises NotFound."""
        job, table = self._job(job_id), self._planner.tasks
        tasks = (
            {"tasks": [views.task_view(table, each) for each in job.tasks]} if with_tasks else {}
        )
        return {**views.job_view(table, job), **tasks}

    def explain(self, name: str) -> dict[str, Any]:
        """Explain a task, or a job's first waiting or unfinished task. Raises NotFound."""
        return explain(self._planner, self.task(name), self._now())

    def task(self, name: str) -> Task:
        """Find a task by its name, any of its task IDs or its job's ID. Raises NotFound."""
        if (match := _TASK.fullmatch(name)) is None:
            tasks, table = self._job(name).tasks, self._planner.tasks
            return min(
                tasks, key=lambda t: (t.code is not None, views.task_state(table, t) != "waiting")
            )
        tasks = self._job(match[1]).tasks
        if int(match[2]) >= len(tasks):
            raise NotFound("task", name, f"the job's tasks are numbered 0 to {len(tasks) - 1}")
        return tasks[int(match[2])]

    def apply(self, events: Iterable[Event]) -> list[tuple[str, str]]:
        """Apply the master's events, and return the tasks to kill."""
        queue, now_s = self.queue, self._now()
        for event in events:
            if event.type == Event.UPDATE:
                queue.on_status(event.update.status, now_s)
            elif event.type == Event.COMMIT_RESULT:
                queue.on_result(event.commit_result, now_s)
        self._save()
        return queue.take_kills()

    def schedule(self, view: CellView) -> tuple[list[Transaction], list[tuple[str, str]]]:
        """Run a round, and return the transactions to commit and the tasks to kill."""
        now_s, transactions, error = self._now(), [], ""
        try:
            pinned = now_s < self._pinned_until_s
            transactions = self.queue.schedule(view, now_s, self._solver, pinned=pinned)
        except SolverFailed as failure:
            self._pinned_until_s, error = self._now() + PINNED_S, failure.message
            log.warning("no solver succeeded; retrying without preemption", error=error)
        except Exception as failure:
            # A plug-in can raise anything, and the jobs must remain available to their users.
            error = f"{type(failure).__name__}: {failure}"
            if error != self._error:
                log.exception("the scheduling round failed")
        self._error, self._round_s = error, self._now() - now_s
        self._save()
        return transactions, self.queue.take_kills()

    def launched(self) -> list[tuple[str, str]]:
        """Return the task and agent IDs to reconcile."""
        return [(task_id, self.queue.agent_of(task_id)) for task_id in self.queue.launched]

    def needs(self) -> list[Need]:
        """Return the demand of the running and waiting tasks, for `request_resources`."""
        return needs_of(self._planner, self._now())

    def _now(self) -> float:
        return time.monotonic() + self._clock_offset_s

    def _job(self, job_id: str) -> Job:
        if job_id not in self.queue.jobs:
            raise NotFound("job", job_id, "is not in the queue; see `mesos-py flow status`")
        return self.queue.jobs[job_id]

    def _save(self) -> None:
        for job in self.queue.take_finished():
            self._finished.append(job)
            self._finished_tasks += job.spec.instances
        forgotten = []
        while len(self._finished) > MAX_FINISHED_JOBS or self._finished_tasks > MAX_FINISHED_TASKS:
            job = self._finished.popleft()
            self._finished_tasks -= job.spec.instances
            self.queue.forget(job)
            forgotten.append(job.id)
        changes = self.queue.take_changes()
        if self._store is not None:
            self._store.save(changes, forgotten)

    def _restore(self, store: Store) -> None:
        for saved in store.jobs():
            try:
                spec = parse_job(json.loads(saved.document))
            except (ValueError, InvalidValue) as error:
                reason = f"job {saved.id} cannot be read: {error}"
                raise InvalidValue("--state-dir", str(store.path), reason) from None
            job = self.queue.submit(saved.id, spec, saved.submitted_s, saved.tasks)
            if saved.killed:
                self.queue.kill(job)
            try:
                if job.unfinished:
                    self._planner.policy.check(spec)
            except InvalidValue as error:
                log.warning("this policy ignores a job's setting", job=job.id, error=error.message)
        self._save()
