"""Relate tasks to the indices of runs, and choose the task that holds an index's results."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from mesos_py.model.task_states import (
    TASK_FINISHED,
    TASK_KILLED,
    TASK_RUNNING,
    is_preempted,
    is_terminal,
    short_name,
)
from mesos_py.model.task_units import GANG_LABEL
from mesos_py.model.work_names import JOB_FRAMEWORK_ID, SUBMISSION_LABEL, TASK_ID

if TYPE_CHECKING:
    from mesos_py.v1.types_pb2 import Labels, Task


def task_number(framework_id: str, task_id: str, labels: Labels) -> str | None:
    """Return NUMBER_INDEX for a submission's task, or NUMBER for a gang's, which has one index."""
    values = {each.key: each.value for each in labels.labels}
    number, match = values.get(SUBMISSION_LABEL), TASK_ID.fullmatch(task_id)
    if not (number and match and JOB_FRAMEWORK_ID.fullmatch(framework_id)):
        return None
    return number if GANG_LABEL in values else f"{number}_{match[3]}"


def latest(tasks: Iterable[Task]) -> dict[int, Task]:
    """Choose one task for each index of the run that began last."""
    runs: dict[tuple[str, str], dict[int, Task]] = {}
    for task in sorted(tasks, key=lambda each: (each.launched_time, is_terminal(each.state))):
        if match := TASK_ID.fullmatch(task.task_id.value):
            run, index = runs.setdefault((match[1], match[2]), {}), int(match[3])
            if index not in run or _supersedes(task, run[index]):
                run[index] = task
    return next(reversed(runs.values()), {})


def _supersedes(later: Task, earlier: Task) -> bool:
    """Return whether an index's results are in the later of two attempts."""
    # If a lost task returns and succeeds, its replacement is killed.
    if later.state == TASK_KILLED and earlier.state == TASK_FINISHED:
        return False
    return _has_started(later) or not _has_started(earlier)


def _has_started(task: Task) -> bool:
    states = {task.state, *(each.state for each in task.statuses)}
    has_exited = any(
        each.HasField("exit_status") and not each.agent_unfit for each in task.statuses
    )
    return has_exited or not states.isdisjoint((TASK_RUNNING, TASK_FINISHED))


def why_not_succeeded(task: Task | None) -> str:
    """Return why an index's task has no final results, or "" if the task has succeeded."""
    if task is None:
        return "the index has not started, or its task is no longer known"
    if any(map(is_preempted, task.statuses)):
        return "the task has not succeeded; it was preempted"
    if task.state != TASK_FINISHED:
        return f"the task has not succeeded; its state is {short_name(task.state)}"
    return ""
