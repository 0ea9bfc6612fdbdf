"""The job queue: the life cycle of tasks, from submission through commits to their exit.

The caller must store `take_changes` before it sends the result of `schedule` or `take_kills`, and
before it acknowledges status updates. A restarted queue then knows every task that may exist.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from operator import attrgetter
from typing import Final

import numpy as np

from frameworks.common.open_commits import OpenCommits
from frameworks.flow.core.arrays import Ints
from frameworks.flow.core.claims import Launch, add_claims, choose_resources, template_of
from frameworks.flow.core.jobs import JobSpec
from frameworks.flow.core.network import Solve
from frameworks.flow.core.planner import Planner
from frameworks.flow.core.records import KILLED, SAVED_FIELDS, Job, SavedTask, Task
from frameworks.flow.core.retries import Retries
from frameworks.flow.core.rounds import Decisions
from frameworks.flow.core.tasks import COMMITTING, RUNNING, STARTING, STOPPING, WAITING
from mesos_py.base.exit_codes import Exit
from mesos_py.cell.refusals import REFUSALS
from mesos_py.cell.transaction import CONFLICTS, Transaction
from mesos_py.cell.view import CellView
from mesos_py.config.types import duration_text
from mesos_py.model.task_states import (
    TASK_FINISHED,
    TASK_KILLING,
    TASK_RUNNING,
    TERMINAL,
)
from mesos_py.scheduler.outcomes import code_of, describe_status, is_overdue
from mesos_py.scheduler.retry import RetryPolicy
from mesos_py.v1.cell_pb2 import CommitResult, Rejection
from mesos_py.v1.types_pb2 import TaskStatus

# Larger commits delay the master's other work.
MAX_CLAIMS: Final = 1000
MAX_COMMIT_BYTES: Final = 2 * 1024 * 1024
MAX_OPEN_COMMITS: Final = 20
MAX_RETRY_S: Final = 60.0
# The pause after a rejection that is not a conflict, such as a role limit.
REJECTED_S: Final = 1.0
_MAX_NOTE: Final = 500
_saved_fields: Final = attrgetter(*SAVED_FIELDS)


class Queue:
    """All jobs of one scheduler.

    Attributes:
        jobs: The jobs by ID, including finished ones until they are forgotten.
        launched: The tasks that may exist on an agent, by Mesos task ID.
        preemptions: The number of tasks killed to make room.
        migrations: The number of tasks killed to run elsewhere.
    """

    def __init__(self, planner: Planner, prefix: str) -> None:
        """Create an empty queue. `prefix` must make its transaction IDs unique."""
        self.planner = planner
        self.jobs: dict[str, Job] = {}
        self.launched: dict[str, Task] = {}
        self.preemptions = self.migrations = 0
        self._table = planner.tasks
        self._retries = Retries(planner)
        self._of_row: dict[int, Task] = {}
        # The transactions that the master has not answered yet. The resources that they claim are
        # recorded only where `choose_resources` has a choice to make.
        self._open = OpenCommits(prefix, MAX_OPEN_COMMITS)
        self._changed: dict[Task, None] = {}
        self._finished: list[Job] = []
        self._kills: list[tuple[str, str]] = []

    def submit(
        self, job_id: str, spec: JobSpec, now_s: float, saved: Mapping[int, SavedTask] | None = None
    ) -> Job:
        """Add a job that was submitted at `now_s`, with the stored state of its tasks if any."""
        template = template_of(spec)
        own = max((_env_bytes(task.env) for task in spec.tasks if task.env), default=0)
        claim_bytes = len(template) + _env_bytes(spec.env.items()) + own + 1024
        job = Job(job_id, spec, template, now_s, claim_bytes, spec.instances)
        self.jobs[job_id] = job
        rows = self._table.add(spec, range(spec.instances), now_s)
        job.tasks = [Task(job, index, row) for index, row in enumerate(rows)]
        self._of_row.update(zip(rows, job.tasks, strict=True))
        for index, state in (saved or {}).items():
            self._restore(job.tasks[index], state)
        return job

    def kill(self, job: Job) -> None:
        """End a job's waiting tasks and kill the others."""
        job.killed = True
        for task in job.tasks:
            if task.code is not None:
                continue
            if self._table.state[task.row] == WAITING:
                self._finish(task, Exit.NOT_RUN, "killed while waiting")
            else:
                self._table.target[task.row] = 0
                self._stop(task)

    def forget(self, job: Job) -> None:
        """Drop a finished job."""
        del self.jobs[job.id]

    def schedule(
        self, view: CellView, now_s: float, solve: Solve, *, pinned: bool = False
    ) -> list[Transaction]:
        """Run a round and return the transactions to commit. See `Planner.plan`."""
        self.planner.machines.update(view)
        self._retries.review(now_s)
        for failed, error in self.planner.update(view, now_s):
            for row in failed[self._table.state[failed] == WAITING].tolist():
                self._finish(self._of_row[row], Exit.NOT_RUN, error)
        self._record(self.planner.plan(now_s, solve, pinned=pinned))
        rows = self.planner.launchable(now_s)
        transactions = []
        while len(rows) and self._open.remaining:
            batch = rows[: min(MAX_CLAIMS, view.max_claims)]
            sizes = np.cumsum([self._of_row[row].job.claim_bytes for row in batch.tolist()])
            count = max(1, int(np.searchsorted(sizes, MAX_COMMIT_BYTES)))
            transactions.append(self._commit(view, batch[:count], now_s))
            rows = rows[count:]
        return transactions

    def agent_of(self, task_id: str) -> str:
        """Return the agent of a launched task."""
        return self._table.agent_ids[self.launched[task_id].row]

    def on_result(self, result: CommitResult, now_s: float) -> None:
        """Apply the result of a commit."""
        if (commit := self._open.settle(result)) is None:
            return
        for rejection in result.rejections:
            if (task := self.launched.pop(rejection.task_id, None)) is not None:
                self._on_rejected(task, rejection, now_s)
        launched, state, task_ids = self.launched, self._table.state, commit.task_ids
        rows = np.array([launched[each].row for each in task_ids if each in launched], np.int64)
        state[rows[state[rows] == COMMITTING]] = STARTING

    def on_status(self, status: TaskStatus, now_s: float) -> None:
        """Apply a status update."""
        task_id, state = status.task_id.value, status.state
        task = self.launched.get(task_id)
        if task is None:
            if state not in TERMINAL:
                # The task was given up for lost, and its agent has returned.
                self._kills.append((task_id, status.agent_id.value))
        elif state in TERMINAL:
            del self.launched[task_id]
            self._on_exit(task, status, now_s)
        else:
            if state in (TASK_RUNNING, TASK_KILLING) and not task.ran:
                task.ran, self._changed[task] = True, None
            if state == TASK_KILLING:
                self._table.state[task.row] = STOPPING
            elif state == TASK_RUNNING and self._table.state[task.row] != STOPPING:
                self._table.state[task.row] = RUNNING

    def take_changes(self) -> list[tuple[Task, SavedTask]]:
        """Return the tasks that have changed since the last call."""
        changed, self._changed = self._changed, {}
        return [(task, self._saved(task)) for task in changed]

    def take_finished(self) -> list[Job]:
        """Return the jobs whose last task has ended since the last call."""
        finished, self._finished = self._finished, []
        return finished

    def take_kills(self) -> list[tuple[str, str]]:
        """Return the task and agent IDs of the tasks to kill."""
        kills, self._kills = self._kills, []
        return kills

    def _record(self, decisions: Decisions) -> None:
        running = self._table.state[decisions.rows] == RUNNING
        columns = (each.tolist() for each in (*decisions, running))
        for row, machine, slot_cost, wait_cost, moves in zip(*columns, strict=True):
            task = self._of_row[row]
            if machine:
                task.slot_cost, task.wait_cost = slot_cost, wait_cost
            if moves:
                self.migrations += machine != 0
                self.preemptions += machine == 0
                task.note = f"{'migrated from' if machine else 'preempted on'} {task.hostname}"
                task.evicted, self._changed[task] = True, None
                self._stop(task)

    def _commit(self, view: CellView, rows: Ints, now_s: float) -> Transaction:
        transaction = self._open.begin(view, "flow")
        task_ids = []
        self.planner.launch(rows, now_s)
        table, hostnames = self._table, self.planner.machines.labels
        launches: dict[Job, list[Launch]] = defaultdict(list)
        columns = rows.tolist(), table.machine[rows].tolist(), table.arc_cost[rows].tolist()
        for row, node, arc_cost in zip(*columns, strict=True):
            task = self._of_row[row]
            task_id, task.hostname, task.arc_cost = task.task_id, hostnames[node], arc_cost
            launches[task.job].append((task.index, task.attempt, task_id, table.agent_ids[row]))
            self.launched[task_id], self._changed[task] = task, None
            task_ids.append(task_id)
        for job, own in launches.items():
            add_claims(transaction.message, job.template, job.spec, own)
        agent_ids = {table.agent_ids[row] for row in columns[0]}
        ports = {
            task_id: job.spec.ports
            for job, own in launches.items()
            if job.spec.ports
            for _, _, task_id, _ in own
        }
        others = [each.claimed for each in self._open]
        taken = choose_resources(transaction, agent_ids, ports, others)
        self._open.add(transaction, task_ids, taken)
        return transaction

    def _stop(self, task: Task) -> None:
        # Until its commit is answered, a task must count against its agent's free resources.
        if self._table.state[task.row] != COMMITTING:
            self._table.state[task.row] = STOPPING
        self._kills.append((task.task_id, self._table.agent_ids[task.row]))

    def _on_rejected(self, task: Task, rejection: Rejection, now_s: float) -> None:
        if task.job.killed or rejection.reason == Rejection.WITHDRAWN:
            self._finish(task, Exit.NOT_RUN, "killed while waiting")
        elif rejection.reason == Rejection.INVALID:
            self._finish(task, Exit.NOT_RUN, f"rejected by the master: {rejection.message}")
        elif rejection.reason in CONFLICTS:
            self._requeue(task, now_s, task.note)
        else:
            if rejection.reason in REFUSALS:
                self.planner.avoid(rejection.agent_id, now_s, self._table.limit_s[task.row])
            note = f"refused by the master on {task.hostname}: {rejection.message}"
            self._requeue(task, now_s, note, REJECTED_S)

    def _on_exit(self, task: Task, status: TaskStatus, now_s: float) -> None:
        if status.state == TASK_FINISHED:
            note = "finished before it could be preempted or moved" if task.evicted else task.note
            self._retries.succeeded(task)
            self._finish(task, Exit.OK, note)
            return
        spec, ran = task.job.spec, task.ran or status.HasField("exit_status")
        note = f"{describe_status(status)} (on {task.hostname})"
        if is_overdue(status) and spec.time_limit_s is not None:
            limit = duration_text(spec.time_limit_s)
            note = f"reached its time_limit of {limit} (on {task.hostname})"
        if task.job.killed:
            note = note if note.startswith(KILLED) else f"{KILLED}; {note}"
            self._finish(task, code_of(status, ran=ran), note)
        elif task.evicted:
            self._requeue(task, now_s, task.note)
        elif retry := _retry_policy(spec).after(status, task.attempt, ran=ran):
            if retry.failures > task.attempt:
                self._retries.failed(task, now_s + retry.delay_s)
            task.attempt = retry.failures
            self._requeue(task, now_s, note, retry.delay_s)
        else:
            self._finish(task, code_of(status, ran=ran), note)

    def _requeue(self, task: Task, now_s: float, note: str, delay_s: float = 0.0) -> None:
        # A new ID keeps late updates about the old launch from affecting the next one.
        task.launches += 1
        task.ran = task.evicted = False
        task.note, self._changed[task] = note[:_MAX_NOTE], None
        self.planner.requeue(task.row, now_s, delay_s)

    def _finish(self, task: Task, code: int, note: str) -> None:
        task.code, task.note, self._changed[task] = int(code), note[:_MAX_NOTE], None
        self._table.remove(task.row)
        del self._of_row[task.row]
        task.job.unfinished -= 1
        if not task.job.unfinished:
            self._finished.append(task.job)

    def _saved(self, task: Task) -> SavedTask:
        if task.code is not None:
            return SavedTask("", 0.0, 0.0, 0.0, *_saved_fields(task))
        table, row = self._table, task.row
        times = table.waited_s.item(row), table.since_s.item(row), table.not_before_s.item(row)
        return SavedTask(table.agent_ids[row], *times, *_saved_fields(task))

    def _restore(self, task: Task, saved: SavedTask) -> None:
        for name in SAVED_FIELDS:
            setattr(task, name, getattr(saved, name))
        if saved.code is not None:
            self._finish(task, saved.code, saved.note)
            del self._changed[task]
            return
        table, row = self._table, task.row
        table.agent_ids[row], table.not_before_s[row] = saved.agent_id, saved.not_before_s
        table.waited_s[row], table.since_s[row] = saved.waited_s, saved.since_s
        if saved.agent_id:
            table.state[row] = RUNNING if saved.ran else STARTING
            self.launched[task.task_id] = task
            if saved.evicted:
                self._stop(task)


def _env_bytes(env: Iterable[tuple[str, str]]) -> int:
    return sum(len((name + value).encode()) + 16 for name, value in env)


def _retry_policy(spec: JobSpec) -> RetryPolicy:
    longest_s = max(MAX_RETRY_S, spec.retry_delay_s)
    return RetryPolicy(spec.retries, spec.retry_delay_s, longest_s, spec.restartable)
