"""The retry loop of a shared-state scheduler. It does no I/O and reads no clock."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from mesos_py.cell.backoff import CommitBackoff
from mesos_py.cell.demand import Demand
from mesos_py.cell.job import Job
from mesos_py.cell.transaction import CONFLICTS, Transaction
from mesos_py.cell.view import CellView
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.vector import EMPTY
from mesos_py.scheduler.needs import Need
from mesos_py.v1.cell_pb2 import CommitResult, Rejection
from mesos_py.v1.types_pb2 import TaskInfo

# Transactions that may be pending at once, well within the driver's limit on open commits.
MAX_PENDING: Final = 500


type Place = Callable[[Transaction, Sequence[TaskInfo]], None]


@dataclass(slots=True)
class _Entry:
    job: Job
    backoff: CommitBackoff = field(default_factory=CommitBackoff)
    # The revision of the view that had no room for the job.
    full_at: int | None = None
    cancelled: bool = False
    # The order of submission.
    number: int = 0


@dataclass
class JobLoop:
    """A queue of jobs that are placed, committed and retried until all their tasks are launched.

    One commit is in flight at a time, so that the scheduler does not conflict with itself. A job
    with tasks left goes to the back of the queue. A job that does not fit waits for a cell update.

    Attributes:
        place: Adds as many of the given tasks to the transaction as it can.
        id_prefix: Makes transaction IDs unique among the framework's scheduler instances.
        jitter: Returns a random number in [0, 1).
        on_failed: Called with a job that can never be committed, and the reason.
        commits: The number of transactions that have a final result.
        conflicts: The number of transactions that ended with a conflict.
        demand: The demand of the waiting and launched tasks, or None if it is not tracked.
        selective: Whether `place` has ever left a job waiting although one of its tasks fit.
    """

    place: Place
    id_prefix: str
    jitter: Callable[[], float]
    on_failed: Callable[[Job, str], None]
    commits: int = 0
    conflicts: int = 0
    _queue: deque[_Entry] = field(default_factory=deque)
    _open: dict[str, tuple[_Entry, Transaction]] = field(default_factory=dict)
    _in_flight: str = ""
    _count: int = 0
    _submitted: int = 0
    demand: Demand | None = None
    selective: bool = False

    @property
    def idle(self) -> bool:
        """Whether every job has been launched, cancelled or has failed."""
        return not self._queue and not self._open

    @property
    def jobs(self) -> list[Job]:
        """The jobs that have tasks left to launch, in order of submission."""
        entries = [*self._queue, *(entry for entry, _ in self._open.values())]
        return [e.job for e in sorted(entries, key=lambda e: e.number) if not e.cancelled]

    def submit(self, job: Job) -> None:
        """Queue a job. Raises InvalidValue if it has no tasks or repeats a task ID."""
        ids = {task.task_id.value for task in job.tasks}
        if not ids or len(ids) < len(job.tasks):
            raise InvalidValue("tasks", job.name, "must be one or more tasks with distinct IDs")
        self._submitted += 1
        self._queue.append(_Entry(job, number=self._submitted))
        self._demand_changed()

    def cancel(self, job: Job) -> None:
        """Stop placing a job. Tasks that are already committed must be killed separately."""
        self._queue = deque(entry for entry in self._queue if entry.job is not job)
        for entry, _ in self._open.values():
            entry.cancelled |= entry.job is job
        self._demand_changed()

    def next_s(self, now_s: float) -> float | None:
        """Return the time at which a backoff ends, or None."""
        ends = (entry.backoff.not_before_s for entry in self._queue)
        return min((end_s for end_s in ends if end_s > now_s), default=None)

    def step(self, view: CellView, now_s: float) -> Transaction | None:
        """Return the next transaction to commit, or None if no job can proceed."""
        if self._in_flight or len(self._open) >= MAX_PENDING:
            return None
        skipped = []
        transaction = None
        try:
            while self._queue and transaction is None:
                entry = self._queue.popleft()
                if entry.backoff.not_before_s > now_s or entry.full_at == view.revision:
                    skipped.append(entry)
                    continue
                try:
                    transaction = self._decide(entry, view)
                except InvalidValue as error:
                    self._demand_changed()
                    self.on_failed(entry.job, error.message)
                    continue
                if transaction is None:
                    entry.full_at = view.revision
                    skipped.append(entry)
        finally:
            self._queue.extendleft(reversed(skipped))
        return transaction

    def _decide(self, entry: _Entry, view: CellView) -> Transaction | None:
        job = entry.job
        if job.gang and len(job.tasks) > view.max_claims:
            reason = f"a gang may have at most {view.max_claims} (--max-commit-claims)"
            raise InvalidValue("tasks", len(job.tasks), reason)
        transaction = self._follow_outlook(entry, view)
        if transaction is not None:
            self._count += 1
            job.attempts += 1
            self._in_flight = transaction.message.transaction_id
            self._open[self._in_flight] = entry, transaction
            if self.demand is not None:
                self.demand.label_claims(job, transaction)
                self.demand.on_commit(transaction)
        return transaction

    def _follow_outlook(self, entry: _Entry, view: CellView) -> Transaction | None:
        job, outlook, refusals = entry.job, view.outlook, entry.backoff.refusals
        attempt = partial(self._place, job)
        need: Need | None = None
        # A job that preempts lower-precedence tasks ignores which resources the master has set
        # aside for waiting work.
        if self.demand is not None and not job.preempt and (outlook.ready or outlook.blocked):
            need = self.demand.only_need(job)
        if need is None:
            return refusals.place(view, attempt)
        if need.name in outlook.blocked and need.name not in outlook.ready:
            return None
        return refusals.place_need(view, need.name, attempt, need.resources if job.gang else EMPTY)

    def _place(self, job: Job, view: CellView) -> Transaction | None:
        transaction = Transaction(
            view,
            gang=job.gang,
            check=job.check,
            precedence=job.precedence,
            preempt=job.preempt,
            role=job.role,
            job=job.name,
            transaction_id=f"{self.id_prefix}-{self._count}",
        )
        self.place(transaction, job.tasks[: view.max_claims])
        if len(transaction) >= (len(job.tasks) if job.gang else 1):
            return transaction
        if self.demand is not None and not self.selective and _has_room(transaction, job):
            self.selective = self.demand.changed = True
        return None

    def _demand_changed(self) -> None:
        if self.demand is not None:
            self.demand.changed = True

    def on_result(self, result: CommitResult, now_s: float) -> None:
        """Apply the result of a commit. Results of other transactions are ignored."""
        if result.transaction_id == self._in_flight:
            self._in_flight = ""
        if result.outcome == CommitResult.PENDING or result.transaction_id not in self._open:
            return
        entry, transaction = self._open.pop(result.transaction_id)
        job = entry.job
        if self.demand is not None:
            self.demand.on_result(job, transaction, result)
        self.commits += 1
        self.conflicts += any(each.reason in CONFLICTS for each in result.rejections)
        rejected = {each.task_id for each in result.rejections}
        withdrawn = {e.task_id for e in result.rejections if e.reason == Rejection.WITHDRAWN}
        job.tasks = [
            task
            for task in job.tasks
            if (task_id := task.task_id.value) not in withdrawn
            and (task_id in rejected or task_id not in transaction)
        ]
        invalid = next((e for e in result.rejections if e.reason == Rejection.INVALID), None)
        if entry.cancelled or not job.tasks:
            return
        if invalid is not None:
            self.on_failed(job, invalid.message)
        elif withdrawn and job.gang:
            self.on_failed(job, f"task {min(withdrawn)!r} of the gang was killed")
        else:
            entry.backoff.record(transaction.message, result, now_s, self.jitter())
            self._queue.append(entry)


def _has_room(transaction: Transaction, job: Job) -> bool:
    """Return whether the job's first unplaced task fits on some agent.

    For a gang, there must be room for as many copies of that task as there are unplaced tasks.
    """
    task = next(each for each in job.tasks if each.task_id.value not in transaction)
    size, agent_id = Resources.from_proto("resources", task.resources), task.agent_id.value
    missing = len(job.tasks) - len(transaction) if job.gang else 1
    for agent in transaction.agents():
        if agent_id in ("", agent.id):
            free = transaction.free(agent)
            while missing and free.contains(size):
                free, missing = free - size, missing - 1
    return not missing
