"""Select the tasks that a command-line argument names. The functions raise MesosPyError.

The master resolves the argument to jobs or tasks. This module chooses among a job's instances.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from mesos_py.base.human_units import MAX_LISTED, listed
from mesos_py.base.local_hosts import agent_name
from mesos_py.cli import find, history, work
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.model.task_states import is_terminal, short_name
from mesos_py.model.work_names import JOB_FRAMEWORK_ID, Resolution, TaskKey, Work
from mesos_py.v1.history_pb2 import TaskQuery

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.types_pb2 import Task

type _Json = dict[str, Any]

ALL_TASKS: Final = {"limit": "200000"}
_UNKNOWN: Final = "no task has this id, and none of your work has this name or number"


def lookup(
    client: OperatorClient,
    text: str,
    framework: str | None = None,
    *,
    live: bool,
    needs_job: bool = False,
) -> Resolution:
    """Return the work or the tasks that `text` names. Raises NotFound if there are none.

    `framework` is the value of --framework, within which an ID may be abbreviated. Set `needs_job`
    if the command has an option that only applies to jobs, such as --index.
    """
    if framework is None:
        kind: Final = "job" if needs_job else "any"
        found = work.resolve(partial(work.request, client), text, live=live, kind=kind)
        if not (found.works or found.tasks):
            reason = "not found" if needs_job else f"{_UNKNOWN}; a part of an id needs --framework"
            raise work.not_found("job" if needs_job else "task", text, found, reason)
        return found
    if needs_job:
        raise InvalidValue(
            "--framework", framework, "cannot be used with --index or other options for jobs"
        )
    if live:
        task = find.task(client, text, framework, prefer_live=True)
    else:
        task = find.task_or_ended(client, text, framework)
    return Resolution(tasks=[TaskKey(task.framework_id.value, task.task_id.value)])


def task_or_instance(
    client: OperatorClient, text: str, framework: str | None, index: int | None
) -> Task:
    """Return the one live task that `text` names. `index` is the value of --index.

    Raises Conflict if the work is queued, has ended or has several tasks.
    """
    found = lookup(client, text, framework, live=True, needs_job=index is not None)
    return only_live_task(client, found, text, index)


def only_live_task(
    client: OperatorClient, found: Resolution, text: str, index: int | None = None
) -> Task:
    """Return the one live task of a resolved name. Raises like `task_or_instance`."""
    if found.works:
        run = work.only(found.works, text)
        index = run.selection(index)
        row = choose(live_status(client, run, index), index, None if run.is_gang else run.number)
        found = Resolution(tasks=[TaskKey(row["framework_id"], row["task_id"])])
    task = only_task(client, found, text)
    if is_terminal(task.state):
        state = short_name(task.state)
        raise Conflict(f"task {task.task_id.value!r} has already terminated: {state}")
    return task


def only_task(client: OperatorClient, found: Resolution, text: str) -> Task:
    """Load the one task in `found.tasks`, which may have ended. Raises Conflict for several."""
    if len(found.tasks) == 1:
        return _load(client, found.tasks[0])
    choices = [each.task_id for each in found.tasks]
    for position, key in enumerate(found.tasks[:MAX_LISTED]):
        state = short_name(_load(client, key).state)
        choices[position] += f" ({state}, framework {key.framework_id})"
    raise Conflict(f"task {text!r} has {len(choices)} matches: {listed(choices)}")


def _load(client: OperatorClient, key: TaskKey) -> Task:
    framework_id, task_id = key
    tasks = known_tasks(client, key)
    if not tasks:
        query = TaskQuery(framework_id=framework_id, task_id=task_id)
        tasks = [each.task for each in history.read(client, query, 1).records]
    if not tasks:
        raise NotFound("task", task_id, "is not known to the master yet; try again")
    # A framework can use an ID again after its task has ended.
    return max(tasks, key=lambda each: (not is_terminal(each.state), each.launched_time))


def known_tasks(client: OperatorClient, key: TaskKey) -> list[Task]:
    """Return the launches of a task that are in the master's memory."""
    try:
        return client.tasks(key.framework_id, key.task_id)
    except NotFound:
        return []


def belongs(task: Task, prefix: str) -> bool:
    """Return whether a job has launched the task, under an ID that starts with `prefix`."""
    # Check the framework too, because any framework can choose a task ID with the same prefix.
    is_job = JOB_FRAMEWORK_ID.fullmatch(task.framework_id.value) is not None
    return is_job and task.task_id.value.startswith(prefix)


def live_status(client: OperatorClient, found: Work, index: int | None) -> _Json:
    """Return the status of the work's job, with only the work's tasks.

    Raises Conflict if a submission, or its index `index`, is still queued or has ended.
    """
    see = f"see `mesos-py job status {found.number}`"
    if found.job is None or not found.is_active:
        raise Conflict(f"submission {found.number} has ended; {see}")
    job: _Json = work.request(client, "GET", f"/jobs/{found.job}", ALL_TASKS)
    job["tasks"] = [e for e in job["tasks"] if e["task_id"].startswith(found.task_prefix)]
    if found.number is not None and not any(index in (None, e["index"]) for e in job["tasks"]):
        query = {"number": str(found.number), "from": str(found.number + (index or 0))}
        for row in work.request(client, "GET", "/submissions", query)["submissions"]:
            has_ended = "end_time" in (row if index is None else row["records"][0])
            name = found.number if index is None else f"{found.number}_{index}"
            if has_ended:
                raise Conflict(f"submission {name} has ended; {see}")
            cancel = f"cancel it with `mesos-py job cancel {name}`"
            raise Conflict(f"submission {name} is still queued; {see}, or {cancel}")
    return job


def choose(job: _Json, index: int | None, number: int | None = None) -> _Json:
    """Select the task of instance `index` from a job's status.

    Raises Conflict, listing the choices, unless exactly one instance matches. If the job is
    submission `number`, the error suggests NUMBER_INDEX.
    """
    name = job["name"]
    # During a rolling update, an instance can have two tasks. The preferred task sorts last, so it
    # overwrites the other task in the dict.
    best = {(each["run"], each["index"]): each for each in sorted(job["tasks"], key=_preference)}
    rows = [best[key] for key in sorted(best)]
    if not rows:
        raise Conflict(f"job {name!r} has no running instance; see `mesos-py job status {name}`")
    if not (found := [each for each in rows if index in (None, each["index"])]):
        raise Conflict(f"job {name!r} has no instance with index {index}; it has {_listed(rows)}")
    found = [each for each in found if each["state"] != "stopping"] or found
    if len(found) == 1:
        return dict(found[0])
    has_one_run = len({each["run"] for each in found}) == 1
    how = "give a task ID"
    if has_one_run and number:
        how = f"choose one, such as {number}_{found[0]['index']}"
    elif has_one_run:
        how += ", or in `exec` choose one with --index"
    text = f"job {name!r} has {len(found)} instances; {how}: {_listed(found)}"
    raise Conflict(text, ids=[each["task_id"] for each in found])


def _preference(row: _Json) -> tuple[object, ...]:
    is_usable = row["state"] != "unreachable", row["state"] != "stopping"
    return *is_usable, row["ready"], not row["canary"], row["start_time"] or 0.0


def _listed(rows: list[_Json]) -> str:
    return listed(
        [
            f"{e['index']} ({e['state']} on {agent_name(e['host'])}, task {e['task_id']})"
            for e in rows
        ]
    )
