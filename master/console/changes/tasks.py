"""Kill a task, tear down a framework, and extend the time limits of a run or job."""

from __future__ import annotations

import math

from master.api.operator.change_checks import time_left
from master.console.changes.form import Form
from master.console.pages import run_tasks
from mesos_py.base.human_units import counted, span
from mesos_py.config.types import parse_duration
from mesos_py.errors import Conflict
from mesos_py.model.task_states import TASK_RUNNING
from mesos_py.model.time_limits import limit_of
from mesos_py.v1.operator_pb2 import Call


async def kill(form: Form) -> list[str]:
    call = Call(type=Call.KILL_TASK)
    call.kill_task.framework_id.value = form.query.required("framework")
    call.kill_task.task_id.value = form.query.required("id")
    if form.is_dry:
        return await form.check(call)
    await form.call(call)
    return ["the task is being stopped"]


async def teardown(form: Form) -> list[str]:
    call = Call(type=Call.TEARDOWN)
    call.teardown.framework_id.value = form.query.required("id")
    if form.is_dry:
        return await form.check(call)
    await form.call(call)
    return ["the framework is removed, and its tasks are being stopped"]


def _additional_time(text: str) -> float:
    if not (seconds := parse_duration(text)):
        raise ValueError("must be more than 0")
    # The command line reads a bare number as seconds, and prints a note. Here, asking is easy.
    if text[-1].isdigit():
        raise ValueError(f"needs a unit, such as {text}m or {text}h")
    return seconds


async def extend(form: Form) -> list[str]:
    """Add time to the limit of each running task whose ID starts with `prefix`."""
    query, call = form.query, Call(type=Call.EXTEND_TASKS)
    seconds = form.parse("duration", "Additional time", _additional_time)
    extended = []
    for task in run_tasks.live(query, query.required("prefix")):
        limit_s = math.inf if task.extras is None else limit_of(task.extras)
        if task.state == TASK_RUNNING and not task.kill_pending and limit_s < math.inf:
            added = call.extend_tasks.tasks.add(limit_seconds=round(limit_s + seconds, 3))
            added.framework_id.value, added.task_id.value = task.framework_id, task.task_id
            extended.append(task)
    if not extended and query.cluster.expected:
        raise Conflict("agents are still re-registering after a restart of the master")
    if not extended:
        raise Conflict("no running task has a time limit")
    if form.is_dry:
        return await form.check(call)
    await form.call(call)
    return [
        f"added {span(seconds)} to the time limit of {counted(len(extended), 'task')}",
        f"the time left is {time_left(extended, query.operator.now(), {})}",
    ]
