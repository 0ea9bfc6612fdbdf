"""CPU loans of command tasks.

The core only records the loans and extends the time limits. The governor reads `ceded` and sets the
CPU weights, so a loan has no effect that could fail.
"""

from __future__ import annotations

import math
from typing import Final

from agent.core.state.agent_state import AgentState
from agent.core.state.effects import sum_of
from agent.core.state.records import Executor, Task
from agent.core.tasks import completion_deadline
from mesos_py.base.clock import Now
from mesos_py.model.loans import BORROWER_SLOWDOWN, PERIOD_S, Loans, ceded_cpus
from mesos_py.model.task_units import is_short
from mesos_py.resources import Resources
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

# How often `Task.loans_as_of_s` advances.
_REVIEW_S: Final = 1.0


def on_order(s: AgentState, order: agent_pb2.Event.PauseTask, now: Now) -> None:
    """Handle PAUSE_TASK. The order is ignored if the task has ended."""
    task = s.tasks.get((order.framework_id.value, order.task_id.value))
    if task is not None and task.key[1] in task.executor.tasks and not task.executor.custom:
        _lend(s, task, order.seconds, now, order.message)


def _lend(s: AgentState, task: Task, seconds: float, now: Now, message: str = "") -> None:
    """Lend a task's CPUs for `seconds` from now, or end its loan if that is 0."""
    if not (seconds > 0 or task.is_lending):
        return
    before_s = extension_s(task)
    loans = task.loans = task.loans or Loans()
    if seconds > 0:
        loans.begin(now.monotonic_s, now.monotonic_s + min(seconds, PERIOD_S), message)
    else:
        loans.end(now.monotonic_s)
    timer = ("completion", task.executor.container_id)
    if (at_s := s.timers.at_s(timer)) is not None:
        s.timers.set(timer, at_s + extension_s(task) - before_s)
    s.journal.task(task)
    review(s, task.executor, now)


def review(s: AgentState, executor: Executor, now: Now) -> None:
    """End a loan whose time is up, and keep the times in the task's reports current."""
    for task in executor.tasks.values():
        if (loans := task.loans) is None:
            continue
        now_s = task.loans_as_of_s = now.monotonic_s
        if now_s >= loans.until_s:
            loans.end(now_s)
            s.journal.task(task)
        if loans.is_active or (loans.recent and loans.recent[-1][1] > now_s - PERIOD_S):
            s.timers.set(("loan", executor.container_id), min(now_s + _REVIEW_S, loans.until_s))


def extension_s(task: Task) -> float:
    """Return the time added to a task's limits, if its current loan runs its full length."""
    return task.extra_s + (task.loans.total_s(math.inf) if task.loans else 0.0)


def compensate(s: AgentState, task: Task) -> None:
    """Give a task on borrowed CPUs the time that it needs to do the same work as on its own."""
    limit_s = completion_deadline.limit_s(task.info)
    if is_short(limit_s) and not task.is_lending and task.executor.container_id in ceded(s):
        task.extra_s = (limit_s or 0.0) * (BORROWER_SLOWDOWN - 1)


def ceded(s: AgentState) -> dict[str, int]:
    """Return the milli-CPUs by which to lower each container's CPU weight, by container ID."""
    tasks = [task for each in s.containers.values() for task in each.tasks.values()]
    # A task that is stopping needs its CPUs to save its state.
    lenders = [task for task in tasks if task.is_lending and not task.executor.terminating]
    if not lenders:
        return {}
    short = [t for t in tasks if is_short(completion_deadline.limit_s(t.info)) and not t.is_lending]
    short.sort(key=lambda task: -task.launched.monotonic_s)
    return ceded_cpus(debt(s), _cpus_by_container(lenders), _cpus_by_container(short))


def debt(s: AgentState) -> int:
    """Return the milli-CPUs by which the tasks and executors exceed the agent, or 0."""
    holders: list[pb.TaskInfo | pb.ExecutorInfo] = []
    for executor in s.containers.values():
        holders += [executor.info] if executor.info is not None else []
        holders += [task.info for task in executor.tasks.values()]
    return max(0, _cpus(sum_of(holders)) - _cpus(s.total))


def _cpus_by_container(tasks: list[Task]) -> dict[str, int]:
    return {task.executor.container_id: _cpus(sum_of([task.info])) for task in tasks}


def _cpus(resources: Resources) -> int:
    # Reserved CPUs are never lent.
    return resources.unreserved.scalars.get("cpus", 0)
