"""Find the task that holds the results of each index of a job, a submission or an attached run."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, NamedTuple

from mesos_py.cli import history, instances
from mesos_py.errors import Conflict
from mesos_py.model.task_states import TASK_FINISHED, TASK_KILLED, is_terminal
from mesos_py.model.work_names import TASK_ID
from mesos_py.v1.history_pb2 import TaskQuery

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.types_pb2 import Task

_MAX_TASKS: Final = 200_000
# The ID of a task of an attached run. The groups are the run and the index.
_ATTACHED: Final = re.compile(r"(.+-[0-9a-f]{6})-([0-9]{1,4})(?:-r[0-9]+)?")


class Sweep(NamedTuple):
    """The last task of each index that has one, and the number of indices."""

    tasks: dict[int, Task]
    size: int
    is_gang: bool = False


def find(client: OperatorClient, text: str) -> Sweep | Task:
    """Return the sweep that `text` names, or else its one task. Raises MesosPyError."""
    work = instances.work_before(client, text, instances.named_tasks(client, text), live=False)
    if work and work.only is None and work.instances > 1:
        prefix = work.task_prefix
        if not (
            tasks := latest(e for e in _search(client, prefix) if instances.belongs(e, prefix))
        ):
            raise Conflict(f"{text!r} has no known task; see `mesos-py job status {text}`")
        return Sweep(tasks, work.instances, work.is_gang)
    # Only their tasks tell of attached runs, deleted jobs and the earlier runs of a job.
    found = [] if work else _search(client, text)
    is_task = any(text in (e.task_id.value, e.name) and not instances.belongs(e, "") for e in found)
    tasks = latest(each for each in found if text.removesuffix(".") in _names(each))
    if len(tasks) > 1 and not is_task:
        return Sweep(tasks, max(tasks) + 1)
    return instances.task_to_read(client, text, None)


def _search(client: OperatorClient, text: str) -> list[Task]:
    ended = history.read(client, TaskQuery(search=text), _MAX_TASKS).records
    return client.tasks(search=text) + [each.task for each in ended]


def _names(task: Task) -> set[str]:
    """Return the names of a task's whole run: the start of its ID, and the job's or run's name."""
    if match := TASK_ID.fullmatch(task.task_id.value):
        return {match[1] + match[2], task.name} if instances.belongs(task, "") else set()
    match = _ATTACHED.fullmatch(task.task_id.value)
    return {match[1], task.name.rpartition(".")[0]} if match else set()


def latest(tasks: Iterable[Task]) -> dict[int, Task]:
    """Choose one task for each index of the run that began last."""
    runs: dict[tuple[str, ...], dict[int, Task]] = {}
    for task in sorted(tasks, key=lambda each: (each.launched_time, is_terminal(each.state))):
        if match := TASK_ID.fullmatch(task.task_id.value) or _ATTACHED.fullmatch(
            task.task_id.value
        ):
            run, index = runs.setdefault(match.groups()[:-1], {}), int(match.groups()[-1])
            # If a lost task returns and succeeds, its replacement is killed.
            if task.state != TASK_KILLED or run.get(index, task).state != TASK_FINISHED:
                run[index] = task
    return next(reversed(runs.values()), {})
