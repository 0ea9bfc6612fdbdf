"""Find the `RunState` of tasks that the master lists.

The job scheduler decides the state of a run's task. Only a task that the job scheduler has no
record of gets its state from its Mesos state.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from mesos_py.model import task_states as states
from mesos_py.model.run_states import RunState
from mesos_py.model.work_names import JOB_FRAMEWORK_ID, TASK_ID

TASKS_PATH: Final = "/jobs:tasks"
# Describes how jobs would react to a kill, to a teardown, or to the loss of an agent.
EFFECTS_PATH: Final = "/jobs:effects"
# The master accepts 4,096 bytes of path and query.
_MAX_QUERY_CHARS: Final = 3500
_OF_MESOS_STATE: Final = {
    states.TASK_STAGING: RunState.STARTING,
    states.TASK_STARTING: RunState.STARTING,
    states.TASK_RUNNING: RunState.RUNNING,
    states.TASK_KILLING: RunState.STOPPING,
    states.TASK_UNREACHABLE: RunState.OUT_OF_CONTACT,
    states.TASK_UNKNOWN: RunState.OUT_OF_CONTACT,
    states.TASK_FINISHED: RunState.SUCCEEDED,
    states.TASK_KILLED: RunState.CANCELLED,
}


def of_mesos_state(state: states.TaskState.ValueType) -> RunState:
    """Return the state of a task that the job scheduler has no record of."""
    return _OF_MESOS_STATE.get(state, RunState.FAILED)


def run_and_index(framework_id: str, task_id: str) -> tuple[int, int] | None:
    """Return the run and the index of a task, or None if the task does not belong to a run."""
    match = TASK_ID.fullmatch(task_id) if JOB_FRAMEWORK_ID.fullmatch(framework_id) else None
    return (int(match[2]), int(match[3])) if match and int(match[2]) else None


def queries_for(task_ids: Iterable[str]) -> Iterator[dict[str, str]]:
    """Yield the queries of TASKS_PATH that together ask for the states of some tasks."""
    text = ""
    for task_id in task_ids:
        if text and len(text) + len(task_id) > _MAX_QUERY_CHARS:
            yield {"ids": text}
            text = ""
        text = f"{text},{task_id}" if text else task_id
    if text:
        yield {"ids": text}
