"""Find the task that holds the results of each index of a job or a submission."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from mesos_py.cli import history, instances, work
from mesos_py.errors import Conflict
from mesos_py.model.result_tasks import latest
from mesos_py.model.work_names import JOB_FRAMEWORK_ID, Resolution, Work, run_prefix
from mesos_py.v1.history_pb2 import TaskQuery

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.types_pb2 import Task

_MAX_TASKS: Final = 200_000


class Sweep(NamedTuple):
    """The last task of each index that has one, and the number of indices."""

    tasks: dict[int, Task]
    size: int
    is_gang: bool = False


def find(client: OperatorClient, text: str, framework: str | None) -> Sweep | Task:
    """Return the sweep that `text` names, or else its one task. Raises MesosPyError."""
    return select(client, instances.lookup(client, text, framework, live=False), text, framework)


def select(
    client: OperatorClient, found: Resolution, text: str, framework: str | None
) -> Sweep | Task:
    """Return the sweep or the one task of a resolved name. Raises MesosPyError."""
    if found.works:
        return _of_work(client, work.only(found.works, text), text)
    # A deleted job and an earlier run of a job resolve to tasks, whose IDs tell the run.
    framework_id, task_id = found.tasks[-1]
    prefix = run_prefix(task_id) if JOB_FRAMEWORK_ID.fullmatch(framework_id) else None
    if prefix and framework is None and text != task_id:
        of_run = search(client, prefix)
        # NAME.INDEX is the name of one task only.
        is_one = len({each.name for each in of_run}) > 1 and text.rstrip(".") + "." != prefix
        tasks = latest(of_run)
        if not is_one and len(tasks) > 1:
            return Sweep(tasks, max(tasks) + 1)
        if len(found.tasks) == 1 and (index := int(task_id.split(".")[-2])) in tasks:
            return tasks[index]
    return instances.only_task(client, found, text)


def too_many(sweep: Sweep, text: str) -> Conflict:
    """Return the error for a command that writes a file of one task to stdout."""
    example = sweep.tasks[min(sweep.tasks)].task_id.value
    how = f"by NUMBER_INDEX or by its ID, such as {example}"
    return Conflict(f"{text!r} has {sweep.size} tasks; choose one {how}")


def _of_work(client: OperatorClient, run: Work, text: str) -> Sweep | Task:
    prefix = run.task_prefix + ("" if run.only is None else f"{run.only}.")
    if not (tasks := latest(search(client, prefix))):
        why = "has not started" if run.is_active else "has no known task"
        raise Conflict(f"{text!r} {why}; see `mesos-py job status {run.number or run.job}`")
    if run.only is None and run.instances > 1:
        return Sweep(tasks, run.instances, run.is_gang)
    return tasks[min(tasks)]


def search(client: OperatorClient, prefix: str) -> list[Task]:
    """Return the live and ended tasks of a job whose IDs start with `prefix`."""
    ended = history.read(client, TaskQuery(search=prefix), _MAX_TASKS).records
    tasks = client.tasks(search=prefix) + [each.task for each in ended]
    return [each for each in tasks if instances.belongs(each, prefix)]
