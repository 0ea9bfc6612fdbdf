"""Tasks from the durable history."""

from __future__ import annotations

from collections.abc import Iterable

from master.console.pages import run_tasks
from master.console.pages.names import agent_ref, amounts
from master.console.paging import Json, Query
from master.console.wording import outcome
from master.core.state.cluster import Cluster
from mesos_py.errors import NotFound
from mesos_py.model.result_tasks import task_number
from mesos_py.model.task_states import TASK_FINISHED, short_name
from mesos_py.resources import Resources
from mesos_py.v1 import history_pb2
from mesos_py.v1 import types_pb2 as pb


def row(c: Cluster, record: history_pb2.Record) -> Json:
    task, framework_id = record.task, record.task.framework_id.value
    return {
        "id": task.task_id.value,
        "name": task.name or task.task_id.value,
        "number": task_number(framework_id, task.task_id.value, task.labels),
        # Use the recorded name, because the ID may belong to another framework by now.
        "framework": {"id": framework_id, "name": record.framework_name or framework_id},
        "agent": agent_ref(c, task.agent_id.value),
        "role": task.allocation_role,
        "state": short_name(task.state),
        "run_state": run_tasks.default_state(framework_id, task.task_id.value, task.state),
        "ended": task.ended_time,
        "started": task.launched_time or None,
        "active": False,
        "resources": amounts(Resources.from_proto("resources", task.resources).plain.scalars),
        "note": outcome(task.statuses[-1]) if task.statuses and task.state != TASK_FINISHED else "",
    }


async def page(query: Query, states: Iterable[pb.TaskState.ValueType]) -> Json:
    """Return one page, most recently ended first."""
    wanted = history_pb2.TaskQuery(
        search=query.text("q").strip(),
        framework_id=query.text("framework"),
        agent_id=query.text("agent"),
        role=query.text("role"),
        states=states,
        limit=query.window()[1],
        page=query.text("page"),
    )
    found = await query.operator.history.tasks(wanted, query.view.caller)
    rows = [row(query.cluster, each) for each in found.records]
    await run_tasks.fill(query, rows)
    return {
        "rows": rows,
        "next": found.next_page,
        "notices": [*found.coverage.gaps, *found.coverage.notes],
    }


async def find(query: Query, unknown: NotFound) -> history_pb2.Record:
    """Look up the requested task in the task history. Raise `unknown` if it is not there."""
    wanted = history_pb2.TaskQuery(
        task_id=query.required("id"),
        framework_id=query.text("framework"),
        launched_time=query.time("launched"),
        limit=1,
    )
    found = await query.operator.history.tasks(wanted, query.view.caller)
    if not found.records:
        raise unknown
    return found.records[0]
