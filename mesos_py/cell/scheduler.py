"""A scheduler base class that runs the retry loop on a driver."""

from __future__ import annotations

import math
import random
import secrets
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Final

from mesos_py.cell.demand import Demand, default_need
from mesos_py.cell.job import Job
from mesos_py.cell.loop import JobLoop
from mesos_py.cell.transaction import Transaction
from mesos_py.cell.view import CellView
from mesos_py.errors import MesosPyError, TooLarge
from mesos_py.scheduler.driver import Scheduler, SchedulerDriver
from mesos_py.scheduler.needs import MAX_BYTES, MAX_NEEDS, Need
from mesos_py.scheduler.outcomes import has_ended
from mesos_py.v1.cell_pb2 import CommitResult, Rejection
from mesos_py.v1.scheduler_pb2 import Call
from mesos_py.v1.types_pb2 import MasterInfo, Offer, Request, TaskInfo, TaskStatus

# Each change of needs costs the master an allocation, so changes are coalesced.
RESTATE_S: Final = 0.25


class SharedStateScheduler(Scheduler, ABC):
    """A scheduler that places jobs on the whole cluster instead of waiting for offers.

    Implement `place` and call `submit`. Rejected tasks are placed again, and launched tasks are
    reported through `status_update` and reconciled after a reconnection. If you override any other
    callback of this class, call the base method.

    This class declares its waiting and running tasks to the master as resource demand (`Need`
    objects), unless the subclass calls `request_resources` itself. If `place` does not use every
    agent, override `need_for`.

    Attributes:
        loop: The job queue, with its counts of commits and conflicts.
    """

    def __init__(self, *, watch_tasks: bool = False) -> None:
        """Create the scheduler. Set `watch_tasks` to see all tasks, which preemption requires."""
        self.loop = JobLoop(self.place, secrets.token_hex(6), random.random, self.job_failed)
        self._watch_tasks = watch_tasks
        self._lock = threading.RLock()
        self._driver: SchedulerDriver | None = None
        self.loop.demand = Demand(self.need_for)
        self.__declared: list[Request] = []
        self.__restate_s = -math.inf
        # Task ID -> agent ID and transaction ID, until the task is rejected or ends.
        self.__claimed: dict[str, tuple[str, str]] = {}
        # Wrap `status_update`, because subclasses override it without calling the base method.
        self.__status_update = self.status_update
        self.status_update = self.__on_status  # type: ignore[method-assign]

    @abstractmethod
    def place(self, transaction: Transaction, tasks: Sequence[TaskInfo]) -> None:
        """Choose agents for as many of one job's tasks as fit, with `transaction.launch`.

        Runs on the driver's callback thread, and again for tasks that are left or rejected.
        """

    def need_for(self, job: Job, task: TaskInfo) -> Need | None:
        """Return a `Need` with a task's size and the agents that `place` would use, or None.

        The master may preempt other frameworks' tasks to satisfy the `Need`. Return None if `place`
        might leave the task waiting even though the task fits.

        This method is called once per task. The result's count, role and `gang` are replaced with
        the job's values. The name is replaced too, unless the task has a `need` label.
        """
        return default_need(job, task)

    def job_failed(self, job: Job, message: str) -> None:
        """Handle a job whose remaining tasks can never be launched, for example invalid ones.

        By default, this raises MesosPyError, which stops the driver.
        """
        raise MesosPyError(f"job {job.name!r}: {message}")

    def submit(self, job: Job) -> None:
        """Queue a job, from any thread. Raises InvalidValue unless its task IDs are distinct."""
        with self._lock:
            self.loop.submit(job)
            driver = self._driver
        if driver is not None:
            driver.recheck_cell()

    def cancel(self, job: Job) -> None:
        """Stop placing a job, from any thread. This does not kill its tasks."""
        with self._lock:
            self.loop.cancel(job)
            driver = self._driver
        if driver is not None:
            driver.recheck_cell()

    def registered(
        self, driver: SchedulerDriver, framework_id: str, master_info: MasterInfo
    ) -> None:
        """Suppress offers and start watching the cell."""
        with self._lock:
            self._driver = driver
        driver.set_needs_offers(False)
        driver.watch_cell(tasks=self._watch_tasks)

    def reregistered(self, driver: SchedulerDriver, master_info: MasterInfo) -> None:
        """Reconcile the launched tasks, whose agents may have died during a failover."""
        with self._lock:
            # Skip tasks whose transaction has no result yet. The driver resends such transactions
            # after reconnecting.
            waiting = {task.task_id.value for job in self.loop.jobs for task in job.tasks}
            launched = [
                (task_id, agent_id)
                for task_id, (agent_id, _) in self.__claimed.items()
                if task_id not in waiting
            ]
        driver.reconcile_tasks(launched, until_answered=True)

    def resource_offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        """Decline the offers that were made before the master saw the suppression."""
        driver.decline_offers(offers)

    def cell_changed(self, driver: SchedulerDriver, view: CellView) -> None:
        """Commit the next job that fits."""
        with self._lock:
            now_s = time.monotonic()
            transaction = self.loop.step(view, now_s)
            self.__declare(driver, view, now_s)
            if transaction is None:
                if (next_s := self.loop.next_s(now_s)) is not None:
                    driver.recheck_cell(next_s - now_s)
                return
            for claim in transaction.message.claims:
                origin = claim.task.agent_id.value, transaction.message.transaction_id
                self.__claimed.setdefault(claim.task.task_id.value, origin)
            try:
                driver.commit(transaction)
            except TooLarge as error:
                result = CommitResult(transaction_id=transaction.message.transaction_id)
                for claim in transaction.message.claims:
                    task_id = claim.task.task_id.value
                    result.rejections.add(
                        task_id=task_id, reason=Rejection.INVALID, message=error.message
                    )
                self.commit_result(driver, result)

    def commit_result(self, driver: SchedulerDriver, result: CommitResult) -> None:
        """Requeue the rejected tasks."""
        with self._lock:
            for rejection in result.rejections:
                # Check the transaction ID, because a rejected task may reuse a running task's ID.
                origin = self.__claimed.get(rejection.task_id)
                if origin is not None and origin[1] == result.transaction_id:
                    del self.__claimed[rejection.task_id]
            self.loop.on_result(result, time.monotonic())
        driver.recheck_cell()

    def __on_status(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        with self._lock:
            if has_ended(status):
                self.__claimed.pop(status.task_id.value, None)
            if (demand := self.loop.demand) is not None:
                demand.on_status(status)
        if demand is not None and demand.changed and self._driver is not None:
            self._driver.recheck_cell(RESTATE_S)
        self.__status_update(driver, status)

    def __declare(self, driver: SchedulerDriver, view: CellView, now_s: float) -> None:
        demand, wants = self.loop.demand, driver._shared.session.wants
        if demand is None or not demand.is_outdated(view):
            return
        if wants.needs != self.__declared:
            # The subclass has called `request_resources`, so stop declaring demand automatically.
            self.loop.demand = None
        elif self.loop.selective and type(self).need_for is SharedStateScheduler.need_for:
            # `place` left a task waiting although the task fit, so `place` has rules that the
            # master does not know. Withdraw the demand, or the master could preempt tasks to free
            # resources that `place` would not use.
            self.loop.demand = None
            driver.request_resources([])
        elif now_s < self.__restate_s:
            driver.recheck_cell(self.__restate_s - now_s)
        else:
            self.__restate_s = now_s + RESTATE_S
            # The master limits the number and size of resource requests. Leave room for the
            # requests that the subclass has made through `state_waiting`.
            count = MAX_NEEDS - len(wants.waiting)
            size = MAX_BYTES - Call.Request(requests=wants.waiting).ByteSize()
            driver.request_resources(demand.needs(self.loop.jobs, view, count, size))
            self.__declared = wants.needs
