"""Give the rows of `mesos-py tasks` the job scheduler's states, and add the tasks that it knows."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from mesos_py.cli.rows import Json
from mesos_py.errors import Conflict, Forbidden
from mesos_py.model import task_states as states
from mesos_py.model.job_requests import content_of, make_request
from mesos_py.model.run_states import ENDED, RunState
from mesos_py.model.run_tasks import TASKS_PATH, queries_for
from mesos_py.resources import Resources
from mesos_py.v1.types_pb2 import Task

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient

# The states in which the master may have no record of a task, and the nearest Mesos states. A
# launch can wait for a preemption, and a new leader learns of a task only from its agent.
_UNRECORDED: Final = {
    RunState.STARTING.value: states.TASK_STAGING,
    RunState.OUT_OF_CONTACT.value: states.TASK_UNREACHABLE,
}
# These Mesos states decide a task's state without help. A kill, in contrast, can be a cancellation
# or a failure.
_CONCLUSIVE: Final = ("TASK_FINISHED", "TASK_FAILED", "TASK_ERROR")


class RunTasks(NamedTuple):
    """The live tasks of runs by ID, and the number of tasks yet to launch by state."""

    live: Mapping[str, Json]
    queued: Mapping[str, int]


def fetch(client: OperatorClient) -> RunTasks | None:
    """Ask the job scheduler. Return None if the caller has no jobs API. Raises MesosPyError."""
    try:
        reply = _get(client, {})
    except Conflict, Forbidden:
        return None
    return RunTasks({each["task_id"]: each for each in reply["tasks"]}, reply["queued"])


def unrecorded(known: RunTasks, recorded: Sequence[Task]) -> list[Task]:
    """Describe the live tasks of runs that are not among the master's tasks."""
    ids, found = {each.task_id.value for each in recorded}, []
    for task_id, each in known.live.items():
        if task_id not in ids and each["run_state"] in _UNRECORDED:
            task = Task(name=each["name"], state=_UNRECORDED[each["run_state"]], user=each["user"])
            task.task_id.value, task.agent_id.value = task_id, each["agent_id"]
            task.framework_id.value = each["framework_id"]
            task.allocation_role, task.launched_time = each["role"], each["start_time"]
            task.resources.extend(Resources.of(**each["resources"]).to_proto())
            found.append(task)
    return found


def fill(client: OperatorClient, known: RunTasks, listed: Sequence[Json]) -> None:
    """Replace the states that `rows.task_row` took from Mesos states. Raises MesosPyError."""
    unclear = {}
    for row in (each for each in listed if each["run"]):
        if (live := known.live.get(row["id"])) is None:
            if row["state"] not in _CONCLUSIVE:
                unclear[row["id"]] = row
        elif row["run_state"] not in ENDED:
            row["run_state"] = live["run_state"]
            row["number"] = row["number"] or live["number"]
            row["hostname"] = row["hostname"] or live["host"]
    for query in queries_for(unclear):
        for task_id, state in _get(client, query)["run_states"].items():
            unclear[task_id]["run_state"] = state


def queued_note(known: RunTasks) -> str:
    """Say how many tasks of runs have yet to launch, or return "" if there are none."""
    if not known.queued:
        return ""
    # The server's order changes with a restart. This one puts "waiting" before "held".
    queued = sorted(known.queued.items(), reverse=True)
    counts = " and ".join(f"{count} {state}" for state, count in queued)
    verb = "index has" if sum(known.queued.values()) == 1 else "indices have"
    return f"{counts} {verb} no task yet; see `mesos-py queue`"


def _get(client: OperatorClient, query: Mapping[str, str]) -> Json:
    reply: Json = content_of(client.call_jobs(make_request("GET", TASKS_PATH, query)))
    return reply
