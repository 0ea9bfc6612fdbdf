"""Find the task that holds the results of each index of a job or submission."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from mesos_py.cli import history, instances
from mesos_py.errors import Conflict
from mesos_py.model.task_states import TASK_FINISHED, TASK_KILLED, is_terminal
from mesos_py.model.work_names import TASK_ID, Work
from mesos_py.v1.history_pb2 import TaskQuery

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.types_pb2 import Task

_MAX_TASKS: Final = 200_000


def find(client: OperatorClient, text: str) -> Work | None:
    """Return the work that `text` names, if that work has several indices."""
    work = instances.work_before(client, text, instances.named_tasks(client, text), live=False)
    return work if work and work.only is None and work.instances > 1 else None


def tasks_of(client: OperatorClient, work: Work, text: str) -> dict[int, Task]:
    """Return the last task of each index that has one. Raises Conflict if no index has."""
    prefix = work.task_prefix
    tasks = client.tasks(search=prefix)
    tasks += (e.task for e in history.read(client, TaskQuery(search=prefix), _MAX_TASKS).records)
    if not (found := latest(each for each in tasks if instances.belongs(each, prefix))):
        raise Conflict(f"{text!r} has no known task; see `mesos-py job status {text}`")
    return found


def latest(tasks: Iterable[Task]) -> dict[int, Task]:
    """Choose one task for each index of the latest run."""
    runs: dict[int, dict[int, Task]] = {}
    for task in sorted(tasks, key=lambda each: (each.launched_time, is_terminal(each.state))):
        if match := TASK_ID.fullmatch(task.task_id.value):
            run, index = runs.setdefault(int(match[2]), {}), int(match[3])
            # If a lost task returns and succeeds, its replacement is killed.
            if task.state != TASK_KILLED or run.get(index, task).state != TASK_FINISHED:
                run[index] = task
    return runs[max(runs)] if runs else {}
