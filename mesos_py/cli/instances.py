"""Find the task of a job's instance, given the job name and the instance index."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeAlias

from mesos_py.cli import find
from mesos_py.cli.names import MAX_LISTED
from mesos_py.errors import Conflict, MesosPyError, NotFound
from mesos_py.model.job_requests import content_of, make_request

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.types_pb2 import Task

_Json: TypeAlias = dict[str, Any]

ALL_TASKS: Final = {"limit": "200000"}


def task_or_instance(
    client: OperatorClient, text: str, framework: str | None, index: int | None
) -> Task:
    """Find a task like `find.task`, or an instance of the job named `text`. Raises MesosPyError."""
    if index is not None:
        return task_of(client, _status(client, text), index)
    try:
        return find.task(client, text, framework, prefer_live=True)
    except Conflict as ambiguous:
        ids: Any = ambiguous.fields.get("ids", ())
        # Several tasks match. Treat `text` as a job name only if all their IDs start with it,
        # because a job lookup starts the job scheduler even on a cluster without jobs.
        if not all(each.startswith(f"{text.replace('/', '_')}.") for each in ids):
            raise
        try:
            job = _status(client, text)
        except MesosPyError:
            raise ambiguous from None
        if not all(each.startswith(job["task_prefix"]) for each in ids):
            raise
    return task_of(client, job, None)


def task_of(client: OperatorClient, job: _Json, index: int | None) -> Task:
    """Return the master's record of the task that `choose` selects. Raises MesosPyError."""
    row = choose(job, index)
    if not (tasks := client.tasks(row["framework_id"], row["task_id"])):
        raise NotFound("task", row["task_id"], "is not known to the master yet; try again")
    return tasks[0]


def choose(job: _Json, index: int | None) -> _Json:
    """Select the task of instance `index` from a job's status.

    Raises Conflict, listing the choices, unless exactly one instance matches.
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
    how = "--index" if has_one_run else "`mesos-py exec TASK`"
    text = f"job {name!r} has {len(found)} instances; choose one with {how}: {_listed(found)}"
    raise Conflict(text, ids=[each["task_id"] for each in found])


def _preference(row: _Json) -> tuple[object, ...]:
    is_usable = row["state"] != "unreachable", row["state"] != "stopping"
    return *is_usable, row["ready"], not row["canary"], row["start_time"] or 0.0


def _listed(rows: list[_Json]) -> str:
    listed = ", ".join(
        f"{each['index']} ({each['state']} on {each['host']}, task {each['task_id']})"
        for each in rows[:MAX_LISTED]
    )
    return f"{listed} and {len(rows) - MAX_LISTED} more" if len(rows) > MAX_LISTED else listed


def _status(client: OperatorClient, name: str) -> _Json:
    # Job names have no colon, and the jobs API would read "NAME:x" as an action.
    if ":" in name:
        raise NotFound("job", name)
    return dict(content_of(client.call_jobs(make_request("GET", f"/jobs/{name}", ALL_TASKS))))
