"""Select the one task that a command-line argument names. The functions raise MesosPyError.

`work` resolves jobs and submissions, and `find` matches the tasks of any framework. This module
decides between the two, and chooses among the instances of a job.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from mesos_py.base.local_hosts import agent_name
from mesos_py.cli import find, history, work
from mesos_py.cli.names import MAX_LISTED
from mesos_py.errors import Conflict, InvalidValue, NotFound, Unavailable
from mesos_py.model.task_states import is_terminal, short_name
from mesos_py.model.task_units import unit_labels
from mesos_py.model.work_names import JOB_FRAMEWORK_ID, NUMBER, TASK_ID, Work
from mesos_py.v1.history_pb2 import TaskQuery

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.types_pb2 import Task

type _Json = dict[str, Any]

ALL_TASKS: Final = {"limit": "200000"}


def task_or_instance(
    client: OperatorClient, text: str, framework: str | None, index: int | None
) -> Task:
    """Return the live task that `text` names.

    Raises Conflict if the work is queued, has ended or has several tasks, and NotFound if the work
    is unknown.
    """
    found = _select(client, text, framework, index, live=True)
    if is_terminal(found.state):
        state = short_name(found.state)
        raise Conflict(f"task {found.task_id.value!r} has already terminated: {state}")
    return found


def task_to_change(client: OperatorClient, text: str, framework: str | None) -> Task:
    """Return the task to kill or signal, and refuse a name whose meaning is uncertain."""
    return _select(client, text, framework, None, live=True, changes=True)


def task_to_read(client: OperatorClient, text: str, framework: str | None) -> Task:
    """Return the task that `text` names, which may have ended."""
    return _select(client, text, framework, None, live=False)


def _select(
    client: OperatorClient,
    text: str,
    framework: str | None,
    index: int | None,
    *,
    live: bool,
    changes: bool = False,
) -> Task:
    def match() -> Task:
        if live:
            return find.task(client, text, framework, prefer_live=True)
        return find.task_or_ended(client, text, framework)

    if index is None and (framework is not None or not text or TASK_ID.fullmatch(text)):
        return match()
    named = named_tasks(client, text) if index is None else []
    found = work_before(client, text, named, live=live)
    if found is None:
        if index is not None:
            raise NotFound("job", text)
        return _preferring_own(client, match, named)
    if index is None and found.match != "number" and not found.hides:
        # A name that matches just one task needs no index, even if the work has several indices.
        with contextlib.suppress(NotFound, Conflict):
            task = match()
            # An abbreviated task ID goes before the name of another user's submission.
            is_meant = found.is_guess or belongs(task, found.task_prefix)
            if is_meant and not (live and is_terminal(task.state)):
                return task
    if changes:
        work.require_certain(found, text)
    return live_task(client, found, index) if live else _last_task(client, found, text)


def _preferring_own(client: OperatorClient, match: Callable[[], Task], named: list[Task]) -> Task:
    try:
        return match()
    except Conflict:
        if len(own := _own_live(client, named)) != 1:
            raise
        return own[0]


def named_tasks(client: OperatorClient, text: str) -> list[Task]:
    """Return the tasks outside jobs whose ID, name or attached run is exactly `text`."""
    return [
        each
        for each in client.tasks(search=text)
        if text in (each.task_id.value, each.name, unit_labels(each.labels).need)
        and not belongs(each, "")
    ]


def work_before(client: OperatorClient, text: str, named: list[Task], *, live: bool) -> Work | None:
    """Return the job or submission that `text` names, unless the `named` tasks take precedence."""
    if not NUMBER.fullmatch(text) and any(each.task_id.value == text for each in named):
        return None
    try:
        found = work.resolve_if_available(client, text, live=live)
    except InvalidValue, Unavailable:
        if not named:
            raise
        return None
    if found is None:
        return None
    if not (running := [each for each in named if not is_terminal(each.state)]):
        is_later = found.is_own and all(e.launched_time < found.submit_time for e in named)
        return found if not named or is_later or (live and found.is_active) else None
    if found.match == "job" or not (found.is_own and found.is_active) or _own_live(client, named):
        return None
    other = running[0]
    return found._replace(hides=f"--framework {other.framework_id.value}")


def _own_live(client: OperatorClient, tasks: list[Task]) -> list[Task]:
    users = {each.id.value: each.user for each in find.frameworks_of(client.frameworks())}
    live, user = (each for each in tasks if not is_terminal(each.state)), work.own_user()
    return [each for each in live if (each.user or users.get(each.framework_id.value)) == user]


def belongs(task: Task, prefix: str) -> bool:
    """Return whether a job has launched the task, under an ID that starts with `prefix`."""
    # Check the framework too, because any framework can choose a task ID with the same prefix.
    is_job = JOB_FRAMEWORK_ID.fullmatch(task.framework_id.value) is not None
    return is_job and task.task_id.value.startswith(prefix)


def _last_task(client: OperatorClient, found: Work, text: str) -> Task:
    prefix = found.task_prefix + ("" if found.only is None else f"{found.only}.")
    tasks = client.tasks(search=prefix)
    tasks += (e.task for e in history.read(client, TaskQuery(search=prefix), MAX_LISTED).records)
    if not (tasks := [each for each in tasks if belongs(each, prefix)]):
        why = "has not started" if found.is_active else "has no known task"
        raise Conflict(f"{text!r} {why}; see `mesos-py job status {found.number or found.job}`")
    last = max(tasks, key=lambda each: (not is_terminal(each.state), each.launched_time))
    if found.only is None and found.instances > 1:
        how = f"by its ID, such as {last.task_id.value}"
        if found.number is not None and not found.is_gang:
            how = f"from {found.number}_0 to {found.number}_{found.instances - 1}"
        raise Conflict(f"{text!r} has {found.instances} tasks; choose one {how}")
    return last


def live_task(client: OperatorClient, found: Work, index: int | None) -> Task:
    """Return the live task of a job or submission. `index` is the value of --index."""
    index = found.selection(index)
    see = f"see `mesos-py job status {found.number}`"
    if found.job is None or not found.is_active:
        raise Conflict(f"submission {found.number} has ended; {see}")
    job = work.request(client, "GET", f"/jobs/{found.job}", ALL_TASKS)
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
    row = choose(job, index, None if found.is_gang else found.number)
    if not (tasks := client.tasks(row["framework_id"], row["task_id"])):
        raise NotFound("task", row["task_id"], "is not known to the master yet; try again")
    return tasks[0]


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
    listed = ", ".join(
        f"{each['index']} ({each['state']} on {agent_name(each['host'])}, task {each['task_id']})"
        for each in rows[:MAX_LISTED]
    )
    return f"{listed} and {len(rows) - MAX_LISTED} more" if len(rows) > MAX_LISTED else listed
