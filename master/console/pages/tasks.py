"""The task list and one task."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from master.api.operator.convert import task_message
from master.api.operator.lookups import find_task
from master.console import permissions, revisions, wording
from master.console.pages import run_tasks, task_history
from master.console.pages.names import agent_ref, amounts, find_framework, framework_ref
from master.console.paging import Json, Listing, Query
from master.core import explain
from master.core.state.cluster import Cluster
from master.core.state.records import Framework, Task
from mesos_py.errors import NotFound
from mesos_py.model.images import image_name
from mesos_py.model.job_requests import JOB_LABEL
from mesos_py.model.precedence import precedence_of
from mesos_py.model.result_tasks import task_number
from mesos_py.model.task_devices import devices_of
from mesos_py.model.task_states import (
    STORED,
    TASK_FINISHED,
    TASK_KILLED,
    TASK_RUNNING,
    TERMINAL,
    is_terminal,
    short_name,
)
from mesos_py.model.work_names import NUMBER
from mesos_py.policy import is_under
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb

STATES: Final = {
    "active": STORED - TERMINAL,
    "running": frozenset({TASK_RUNNING}),
    "pending": STORED - TERMINAL - {TASK_RUNNING},
    "finished": frozenset({TASK_FINISHED}),
    "killed": frozenset({TASK_KILLED}),
    "failed": TERMINAL - {TASK_FINISHED, TASK_KILLED},
}
_INTERNAL_LABELS: Final = "mesos_py."
_ORDERS: Final[dict[str, Callable[[Task], Any]]] = {
    "started": lambda task: task.launched_wall_s or task.ended_wall_s or 0.0,
    "ended": lambda task: task.ended_wall_s or 0.0,
    "name": lambda task: task.name or task.task_id,
    "state": lambda task: task.state,
    "cpus": lambda task: task.resources.plain.scalars.get("cpus", 0),
    "mem": lambda task: task.resources.plain.scalars.get("mem", 0),
}


def _number(task: Task) -> str | None:
    if task.extras is None:
        return None
    return task_number(task.framework_id, task.task_id, task.extras.labels)


def _row(c: Cluster, task: Task) -> Json:
    framework = find_framework(c, task.framework_id)
    notes: list[str] = []
    if framework is not None and not is_terminal(task.state):
        notes += map(wording.sentence, explain.loan_findings(task))
        notes += map(wording.sentence, explain.task_connection_findings(c, framework, task))
    if task.statuses and task.state not in (TASK_RUNNING, TASK_FINISHED):
        latest = task.statuses[-1]
        # The latest status can lag behind `task.state`, because each status update waits until the
        # previous one is acknowledged. Ignore an outdated status.
        if latest.state == task.state:
            notes.append(wording.outcome(latest))
    return {
        "id": task.task_id,
        "name": task.name or task.task_id,
        "number": _number(task),
        "framework": framework_ref(c, task.framework_id),
        "agent": agent_ref(c, task.agent_id),
        "role": task.role,
        "state": "LENDING" if task.is_lending else short_name(task.state),
        "run_state": run_tasks.default_state(task.framework_id, task.task_id, task.state),
        "ended": task.ended_wall_s,
        "started": task.launched_wall_s,
        "active": not is_terminal(task.state),
        "resources": amounts(task.resources.plain.scalars),
        "note": " ".join(filter(None, notes)),
    }


async def tasks(query: Query) -> Json:
    """List tasks, optionally of one `framework`, `agent`, `role` or `state`."""
    c, view, search = query.cluster, query.view, query.search()
    states = STATES.get(query.choice("state", STATES))
    framework_id, agent_id, role = map(query.text, ("framework", "agent", "role"))
    owners = view.frameworks([*c.frameworks.values(), *c.completed_frameworks.values()])
    by_id = {each.framework_id: each for each in owners if framework_id in ("", each.framework_id)}
    # All tasks of these frameworks match the search.
    named = {key for key, each in by_id.items() if search and search in each.info.name.lower()}

    is_number = NUMBER.fullmatch(search) is not None

    def sources() -> Iterator[Sequence[Task]]:
        for each in by_id.values():
            yield list(each.tasks.values())
            yield [*each.unreachable_tasks.values(), *each.completed_tasks]

    def matching(some: Sequence[Task]) -> Sequence[Task]:
        if agent_id:
            some = [task for task in some if task.agent_id == agent_id]
        if states is not None:
            some = [task for task in some if task.state in states]
        if role:
            some = [task for task in some if is_under(task.role, role)]
        if search and some and some[0].framework_id not in named:
            some = [
                task
                for task in some
                if search in task.task_id.lower()
                or search in task.name.lower()
                or (is_number and search == _number(task))
            ]
        return view.tasks(by_id[some[0].framework_id], some) if some else some

    size = sum(map(_count, by_id.values()))
    listing = Listing(size, sources, matching, _ORDERS, "-started")
    page = await listing.page(query, lambda each: _row(c, each))
    await run_tasks.fill(query, page["rows"])
    return page


def _count(framework: Framework) -> int:
    return len(framework.tasks) + len(framework.unreachable_tasks) + len(framework.completed_tasks)


async def history(query: Query) -> Json:
    """List the durable history, with the filters of `tasks`."""
    return await task_history.page(query, STATES.get(query.choice("state", STATES), ()))


async def task(query: Query) -> Json:
    """Describe one task and its status history. `launched` selects one launch of a reused ID."""
    try:
        found = _recent_task(query)
    except NotFound as unknown:
        record = await task_history.find(query, unknown)
        found = task_history.row(query.cluster, record) | _details(record.task)
    await run_tasks.fill(query, [found])
    return found


def _recent_task(query: Query) -> Json:
    c, task_id = query.cluster, query.required("id")
    # The record of a run names its tasks, but not their framework.
    framework_id = (
        query.text("framework") or find_task(c, "", task_id, query.view.caller).framework_id
    )
    framework = find_framework(c, framework_id)
    if framework is None or not query.view.framework(framework.info):
        raise NotFound("framework", framework_id)
    found = find_task(query.cluster, framework_id, task_id, query.view.caller)
    is_selected = query.time("launched") in (0, found.launched_wall_s, found.ended_wall_s)
    if not (is_selected and query.view.task(framework, found)):
        raise NotFound("task", task_id)
    notices = [
        {"deadline": each.deadline_wall_s}
        for key in c.revocations.agents.get(found.agent_id, ())
        for each in c.revocations.accounts[key].revocations
        if key.framework_id == framework_id and task_id in each.plan.task_ids
    ]
    message = task_message(found, query.operator.now().monotonic_s)
    message.user = framework.user_of(found)
    may_control = permissions.may_control(query.view.caller, framework.info.principal)
    live = {
        "reclaim": notices[0] if notices else None,
        "revision": revisions.of_task(found),
        "actions": ["kill"] * (may_control and not is_terminal(found.state)),
    }
    return _row(c, found) | _details(message) | live


def _details(task: pb.Task) -> Json:
    return {
        "job": next((each.value for each in task.labels.labels if each.key == JOB_LABEL), None),
        "user": task.user,
        "executor": task.executor_id.value or None,
        "image": image_name(task.container),
        "devices": devices_of(task.statuses),
        "all_resources": wording.resources_text(Resources.from_proto("resources", task.resources)),
        "labels": [
            [each.key, each.value]
            for each in task.labels.labels
            if not each.key.startswith(_INTERNAL_LABELS)
        ],
        "precedence": precedence_of(task.labels),
        "reclaim": None,
        "actions": [],
        "paused_seconds": task.pause.total_seconds,
        "resumes_in": task.pause.left_seconds if task.pause.paused else None,
        "history": [_status(each) for each in task.statuses],
    }


def _status(status: pb.TaskStatus) -> Json:
    return {
        "time": status.timestamp,
        "state": short_name(status.state),
        "reason": wording.reason_of(status),
        "message": status.message,
        "healthy": status.healthy if status.HasField("healthy") else None,
    }
