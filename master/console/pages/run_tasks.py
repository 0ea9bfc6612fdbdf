"""Give the console's task rows the states that the job scheduler has for them."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

from master.console.paging import Json, Query
from mesos_py.errors import Conflict, Unavailable
from mesos_py.model import run_tasks
from mesos_py.model.run_states import RunState
from mesos_py.model.task_states import TaskState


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
