"""Lookup of the frameworks and tasks that operator calls name."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from master.api.operator.visibility import Visibility
from master.core.state.cluster import Cluster
from master.core.state.records import Framework, Task
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.model.task_states import is_terminal
from mesos_py.security.caller import UNRESTRICTED, Caller, concealed


def find_framework(c: Cluster, framework_id: str) -> Framework:
    """Find an active or completed framework. Raises NotFound."""
    framework = c.frameworks.get(framework_id) or c.completed_frameworks.get(framework_id)
    if framework is None:
        raise NotFound("framework", framework_id)
    return framework


def find_task(c: Cluster, framework_id: str, task_id: str, caller: Caller = UNRESTRICTED) -> Task:
    """Find a task by ID, preferring active tasks and then the most recent.

    Raises NotFound, or Conflict if the ID matches tasks of several frameworks.
    """
    if not task_id:
        raise InvalidValue("task_id", task_id, "must not be empty")
    owners = _candidates(c, framework_id, caller)
    found: list[Task] = []
    for framework in owners:
        task = framework.find(task_id)
        ended = (t for t in reversed(framework.completed_tasks) if t.task_id == task_id)
        task = task or next(ended, None)
        if task is not None:
            found.append(task)
    if not found:
        raise NotFound("task", task_id)
    live = [task for task in found if not is_terminal(task.state)]
    chosen = live or found
    if len(chosen) > 1:
        names = ", ".join(sorted(task.framework_id for task in chosen))
        raise Conflict(f"task {task_id!r} exists in several frameworks; specify one of: {names}")
    return chosen[0]


@contextlib.contextmanager
def named_task(c: Cluster, framework_id: str, task_id: str, caller: Caller) -> Iterator[Task]:
    """Look up a task. If the caller may not view the task, report errors as "not found"."""
    if not task_id:
        raise InvalidValue("task_id", task_id, "must not be empty")
    view = Visibility(caller)
    is_visible = not framework_id or view.framework_id(c, framework_id)
    with concealed(is_visible, NotFound("framework", framework_id)):
        task = find_task(c, framework_id, task_id, caller)
        is_visible = view.task(find_framework(c, task.framework_id), task)
        with concealed(is_visible, NotFound("task", task_id)):
            yield task


def find_waiting(
    c: Cluster, framework_id: str, task_id: str, caller: Caller
) -> tuple[Framework, Task | None]:
    """Find a launched task or, failing that, a framework with a need of that name."""
    try:
        task = find_task(c, framework_id, task_id, caller)
    except NotFound:
        owners = _candidates(c, framework_id, caller)
        for framework in owners:
            if any(need.name == task_id for need in framework.requests):
                return framework, None
        raise
    return find_framework(c, task.framework_id), task


def _candidates(c: Cluster, framework_id: str, caller: Caller) -> list[Framework]:
    """Return the named framework, or all that the caller may see."""
    if framework_id:
        return [find_framework(c, framework_id)]
    return Visibility(caller).frameworks([*c.frameworks.values(), *c.completed_frameworks.values()])
