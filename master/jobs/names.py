"""Answer GET /jobs:resolve, by adding the master's tasks to the job scheduler's answer.

Any framework chooses its own task IDs, and Spark's are 0, 1, 2 and so on. If every such ID went
first, a colleague's task from last month would take over `logs 1` or `kill train`. So another
framework's task competes with numbers and names only while it is the caller's own and runs. All
other tasks are selected only by a text that means nothing else.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterable, Mapping
from itertools import chain
from typing import NamedTuple

from master.api.operator.visibility import Visibility
from master.core.state.cluster import Cluster
from master.history.reader import HistoryReader
from mesos_py.errors import Conflict, InvalidValue, Unavailable
from mesos_py.model.job_requests import PREFIX, content_of, json_response
from mesos_py.model.task_states import is_terminal
from mesos_py.model.work_names import (
    JOB_FRAMEWORK_ID,
    MAX_NAMESAKES,
    RESOLVE_PATH,
    Asker,
    Resolution,
    TaskKey,
    latest_group,
    run_prefix,
)
from mesos_py.security.caller import Caller
from mesos_py.v1.history_pb2 import TaskQuery
from mesos_py.v1.jobs_pb2 import Request, Response


class Candidate(NamedTuple):
    """A task that the caller may see. `end_s` is infinite until the task ends."""

    key: TaskKey
    name: str
    principal: str
    user: str
    start_s: float
    end_s: float

    @property
    def is_live(self) -> bool:
        return self.end_s == math.inf

    @property
    def is_of_job(self) -> bool:
        return JOB_FRAMEWORK_ID.fullmatch(self.key.framework_id) is not None


def covers_tasks(caller: Caller, request: Request) -> bool:
    """Return whether a request asks for a name that may also mean tasks."""
    if (request.method, request.path) != ("GET", PREFIX + RESOLVE_PATH):
        return False
    # A job's credential is confined to its submission, so it must not learn of its owner's tasks.
    if caller.login.scope is not None:
        return False
    return bool(request.query.get("name")) and request.query.get("kind", "any") == "any"


async def answer(
    c: Cluster,
    history: HistoryReader,
    caller: Caller,
    request: Request,
    forward: Callable[[], Awaitable[Response]] | None,
) -> Response:
    """Resolve a name. `forward` asks the job scheduler, if jobs are on. Raises MesosPyError."""
    text = request.query["name"]

    async def ask_scheduler() -> Resolution:
        return Resolution.from_json(content_of(await forward())) if forward else Resolution()

    known = _known_tasks(c, caller, text)
    found = await resolve(
        caller.principal,
        request.query,
        known,
        ask_scheduler,
        lambda: _past_tasks(c, history, caller, text),
    )
    return json_response(found.to_json())


async def resolve(
    principal: str | None,
    query: Mapping[str, str],
    known: list[Candidate],
    ask_scheduler: Callable[[], Awaitable[Resolution]],
    read_history: Callable[[], Awaitable[list[Candidate]]],
) -> Resolution:
    """Apply the order of names. The scheduler and the history are asked only if they matter."""
    text, asker = query["name"], Asker(principal, query.get("user"))
    live = query.get("prefer") == "active"

    def own(tasks: Iterable[Candidate]) -> list[Candidate]:
        return [each for each in tasks if asker.owns(each.principal, each.user)]

    with_id = [each for each in known if each.key.task_id == text]
    if tasks := [e for e in with_id if e.is_of_job] or [e for e in own(with_id) if e.is_live]:
        return _latest(tasks, live=live)
    running = [e for e in own(known) if e.name == text and e.is_live and not e.is_of_job]
    try:
        found = await ask_scheduler()
    except Conflict, InvalidValue, Unavailable:
        # The tasks of other frameworks do not depend on the job scheduler.
        if not (tasks := running or with_id):
            raise
        return _latest(tasks, live=live)
    work = found.works[-1] if found.works else None
    if work is not None and work.match == "task":
        # The scheduler answers with the task's index, but the caller wants this very attempt.
        found, work = Resolution(), None
    if work is not None and (work.match == "number" or (work.is_own and not running)):
        return found
    if any(each.is_own and each.is_active for each in found.works):
        ids = ", ".join(each.key.task_id for each in running[:MAX_NAMESAKES])
        raise Conflict(
            f"{text!r} names both a job of yours and a task of another framework; "
            f"use the job's number or NAME@OWNER, or the task's ID: {ids}"
        )

    # A task that the master still knows replaces its own record in the history.
    past = [] if running else await read_history()
    tasks = list({each.key: each for each in [*past, *known]}.values())
    with_id = [each for each in tasks if _has_id(each, text)]
    named = [each for each in tasks if each.name == text]
    if mine := own(with_id) or own(named):
        return _latest(mine, live=live)
    if work is not None:
        return found
    if others := with_id or [each for each in tasks if _qualified(each) == text]:
        return _latest(others, live=live)
    namesakes = found.namesakes or sorted(set(map(_qualified, named)))
    return Resolution(namesakes=namesakes[:MAX_NAMESAKES])


def _has_id(task: Candidate, text: str) -> bool:
    """Return whether `text` is the ID of a task, or of the run of a job that the task is in."""
    task_id = task.key.task_id
    return task_id == text or (task.is_of_job and run_prefix(task_id) == f"{text.rstrip('.')}.")


def _qualified(task: Candidate) -> str:
    return f"{task.name}@{task.principal or task.user}"


def _latest(tasks: list[Candidate], *, live: bool) -> Resolution:
    """Select the tasks that overlap the latest one, by the rule for submissions."""
    tasks = sorted(tasks, key=lambda each: each.start_s)
    if live:
        group = [each for each in tasks if each.is_live] or tasks[-1:]
    else:
        group = list(latest_group(tasks, lambda each: each.start_s, lambda each: each.end_s))
    return Resolution(tasks=[each.key for each in group])


def _known_tasks(c: Cluster, caller: Caller, text: str) -> list[Candidate]:
    """Return the visible tasks in the master's memory that `text` may mean, ended ones first."""
    view, found = Visibility(caller), []
    names = {text, text.partition("@")[0]}
    for framework in chain(c.completed_frameworks.values(), c.frameworks.values()):
        tasks = chain(
            framework.completed_tasks,
            framework.unreachable_tasks.values(),
            framework.tasks.values(),
        )
        similar = [each for each in tasks if each.name in names or each.task_id.startswith(text)]
        for task in view.tasks(framework, similar):
            start_s = task.launched_wall_s or 0.0
            end_s = (task.ended_wall_s or start_s) if is_terminal(task.state) else math.inf
            key, user = TaskKey(task.framework_id, task.task_id), framework.user_of(task)
            found.append(Candidate(key, task.name, framework.info.principal, user, start_s, end_s))
    return found


async def _past_tasks(
    c: Cluster, history: HistoryReader, caller: Caller, text: str
) -> list[Candidate]:
    """Return the latest page of visible ended tasks that `text` may mean, oldest first."""
    found = []
    for search in filter(None, dict.fromkeys([text, text.partition("@")[0]])):
        page = await history.tasks(TaskQuery(search=search), caller)
        for task in (each.task for each in reversed(page.records)):
            key = TaskKey(task.framework_id.value, task.task_id.value)
            owner = c.owners.get(key.framework_id)
            principal = "" if owner is None else owner.principal
            times = task.launched_time, task.ended_time
            found.append(Candidate(key, task.name, principal, task.user, *times))
    return found
