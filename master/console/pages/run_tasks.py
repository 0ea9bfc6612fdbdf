"""Find the tasks of runs, and give task rows the states that the job scheduler has for them."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Sequence

from master.api.operator.convert import task_message
from master.console.paging import Json, Query
from master.core.state.records import Framework, Task
from mesos_py.errors import Conflict, Unavailable
from mesos_py.model import run_tasks
from mesos_py.model.history_records import MAX_PAGE
from mesos_py.model.run_states import RunState
from mesos_py.model.task_states import TaskState, is_terminal
from mesos_py.model.work_names import JOB_FRAMEWORK_ID
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.history_pb2 import TaskQuery


def _frameworks(query: Query) -> list[Framework]:
    everyone = query.cluster.frameworks.values()
    return query.view.frameworks(
        [e for e in everyone if JOB_FRAMEWORK_ID.fullmatch(e.framework_id)]
    )


def _visible(
    query: Query, framework: Framework, tasks: Iterable[Task], prefix: str
) -> Sequence[Task]:
    return query.view.tasks(framework, [each for each in tasks if each.task_id.startswith(prefix)])


def live(query: Query, prefix: str) -> list[Task]:
    """Return the visible tasks of jobs that have not ended, and whose IDs start with `prefix`."""
    found = (_visible(query, each, each.tasks.values(), prefix) for each in _frameworks(query))
    return [task for tasks in found for task in tasks if not is_terminal(task.state)]


async def live_and_ended(query: Query, prefix: str) -> list[pb.Task]:
    """Return the tasks of jobs in memory and in the history whose IDs start with `prefix`."""
    found: list[pb.Task] = []
    for each in _frameworks(query):
        known = *each.tasks.values(), *each.unreachable_tasks.values(), *each.completed_tasks
        found += map(task_message, _visible(query, each, known, prefix))
    wanted = TaskQuery(search=prefix, limit=MAX_PAGE)
    while True:
        page = await query.operator.history.tasks(wanted, query.view.caller)
        found += [each.task for each in page.records]
        if not page.next_page:
            break
        wanted.page = page.next_page
    # Another framework could give its tasks such IDs.
    return [
        each
        for each in found
        if each.task_id.value.startswith(prefix)
        and JOB_FRAMEWORK_ID.fullmatch(each.framework_id.value)
    ]


def default_state(framework_id: str, task_id: str, state: TaskState.ValueType) -> RunState | None:
    """Return the `run_state` that a row has until `fill`, or None unless the task is a run's."""
    is_of_run = run_tasks.run_and_index(framework_id, task_id) is not None
    return run_tasks.of_mesos_state(state) if is_of_run else None


async def fill(query: Query, rows: Sequence[Json]) -> None:
    """Set the `run_state` of the rows whose tasks the job scheduler has on record."""
    if query.jobs is None or not query.jobs.is_up:
        return
    by_id = {row["id"]: row for row in rows if row["run_state"]}
    # The task pages must keep working while the job scheduler restarts.
    with contextlib.suppress(Conflict, Unavailable):
        for wanted in run_tasks.queries_for(by_id):
            reply = await query.jobs.request(query.view.caller, "GET", run_tasks.TASKS_PATH, wanted)
            for task_id, state in reply["run_states"].items():
                by_id[task_id]["run_state"] = state
