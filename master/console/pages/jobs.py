"""The console's job pages and job actions. The job scheduler authorizes and audits each request."""

from __future__ import annotations

import asyncio
import math
import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from master.console import permissions
from master.console.cache import Pacer
from master.console.pages.names import agent_ref
from master.console.paging import PAGE_SIZE, Json, Query, searchable
from mesos_py.config.textfiles import decode_text, parse_json
from mesos_py.config.types import parse_duration
from mesos_py.errors import Conflict, InvalidValue, Unavailable
from mesos_py.model.run_states import RunState
from mesos_py.model.task_states import TASK_RUNNING
from mesos_py.model.time_limits import limit_of
from mesos_py.v1.operator_pb2 import Call

# The maximum number of instances to fetch, which bounds the decoding work for each page refresh.
MAX_INSTANCES: Final = 1000
_ACTIONS: Final = ("scale", "restart", "promote", "rollback", "start", "stop", "delete", "extend")
_SUBMISSION_ACTIONS: Final = ("cancel", "hold", "release", "requeue")
_JOB_ORDERS: Final[dict[str, Callable[[Json], Any]]] = {
    "name": lambda job: job["name"],
    "state": lambda job: job["run_state"] or job["state"],
    "type": lambda job: job["type"],
    "running": lambda job: job["running"],
    "next": lambda job: job["next_run_time"] or math.inf,
    "owner": lambda job: job["owner"] or "",
}
_TASK_ORDERS: Final[dict[str, Callable[[Json], Any]]] = {
    "index": lambda task: (task["run"], task["index"], task["version"]),
    "state": lambda task: (task["ready"], _task_state(task)),
    "version": lambda task: task["version"],
    "host": lambda task: task["host"] or "",
    "started": lambda task: task["start_time"] or 0.0,
}


async def jobs(query: Query) -> Json:
    """List the jobs, and the orphans: tasks that the job scheduler has no record of.

    The `state` parameter selects one job type, or the jobs that need attention.
    """
    wanted = query.choice("state", ("service", "system", "batch", "attention"))
    reply = await _read(query, "/jobs")
    found = [
        each
        for each in reply["jobs"]
        if wanted in ("", each["type"]) or (wanted == "attention" and _needs_attention(each))
    ]
    page = await searchable(query, found, _job_text, _JOB_ORDERS, "name").page(query, dict)
    unlisted = sum(each["count"] for each in reply.get("unlisted", ()))
    orphans = [_with_agent(query, each) for each in reply["orphans"][:PAGE_SIZE]]
    return page | {"orphans": orphans, "orphan_count": len(reply["orphans"]), "unlisted": unlisted}


async def job(query: Query) -> Json:
    """Describe one job, with one page of its instances."""
    status = await _read(query, _path(query), limit=str(MAX_INSTANCES))
    tasks = searchable(query, status["tasks"], _task_text, _TASK_ORDERS, "index")
    return status | {
        "tasks": await tasks.page(query, lambda each: _with_agent(query, each)),
        "may_change": permissions.may_control(query.view.caller, status["owner"]),
        "task_limit": MAX_INSTANCES,
        "ended": [_with_agent(query, each) for each in status["ended"]],
    }


async def history(query: Query) -> Json:
    """Return a job's versions and events."""
    return await _read(query, f"{_path(query)}:history")


async def definition(query: Query) -> Json:
    """Return one version of a job as a job file."""
    # Imported lazily to keep start-up fast.
    import tomlkit

    reply = await _read(query, f"{_path(query)}:export", version=query.required("version"))
    text = await asyncio.to_thread(tomlkit.dumps, reply["job"])
    return {"version": reply["version"], "text": text}


async def change(query: Query, body: bytes) -> Json:
    """Apply an action, such as scale or stop, if the job is unchanged since the page loaded."""
    path, prefix = _path(query), query.required("prefix")
    action = query.choice("action", _ACTIONS + _SUBMISSION_ACTIONS) or query.required("action")
    given = parse_json("body", decode_text("body", body, source=""), source="")
    if not isinstance(given, dict) or given.get("if_version") is None:
        raise InvalidValue("if_version", "", "is missing")
    try:
        # A recreated job's versions restart at 1, so `if_version` cannot detect that the job was
        # replaced. Compare the task ID prefix too.
        status = await _request(query, "GET", path, {"limit": "1"})
        if status["task_prefix"] != prefix:
            raise Conflict("the job was deleted and created again since the page showed it")
        if action == "extend" or action in _SUBMISSION_ACTIONS:
            if given.pop("if_version") != status["version"]:
                raise Conflict("the job has changed since the page showed it")
            if action == "extend":
                return await _extend(query, status, str(given.get("duration", "")))
            return await _control_submission(query, status, action, given)
        if action == "delete":
            return await _request(query, "DELETE", path, {}, given)
        return await _request(query, "POST", f"{path}:{action}", {}, given)
    finally:
        query.cache.clear()


async def _control_submission(query: Query, status: Json, action: str, body: Json) -> Json:
    if not (number := status["submission"]):
        raise InvalidValue("action", action, "applies only to submissions")
    # Requeuing all indices kills the running ones, and the page offers it only for ended jobs.
    if action == "requeue" and status["task_count"] and not body.get("failed"):
        raise Conflict("the job has running tasks, so nothing was done")
    reply = await _request(query, "POST", f"/submissions/{number}:{action}", {}, body)
    return {"changed": reply["count"] > 0 or action == "release", "warnings": []}


async def _extend(query: Query, status: Json, duration: str) -> Json:
    """Add a duration to the time limit of each running task of a job."""
    try:
        if not (seconds := parse_duration(duration)):
            raise ValueError("must be more than 0")
    except ValueError as error:
        raise InvalidValue("duration", duration, str(error)) from None
    call = Call(type=Call.EXTEND_TASKS)
    for framework in filter(None, map(query.cluster.frameworks.get, status["framework_ids"])):
        for task_id, task in framework.tasks.items():
            is_wanted = task_id.startswith(status["task_prefix"]) and task.state == TASK_RUNNING
            if is_wanted and task.extras and (limit_s := limit_of(task.extras)) < math.inf:
                added = call.extend_tasks.tasks.add(limit_seconds=round(limit_s + seconds, 3))
                added.framework_id.value, added.task_id.value = framework.framework_id, task_id
    if not call.extend_tasks.tasks:
        raise Conflict("the job has no running task with a time limit")
    await query.operator.answer(call, query.view.caller)
    return {"changed": True, "warnings": []}


def _path(query: Query) -> str:
    # Validate the name, because a suffix such as ":stop" would select a different route.
    if not re.fullmatch(r"[A-Za-z0-9._/@\\+-]+", name := query.required("name")):
        raise InvalidValue("name", name, "is not a job name")
    return f"/jobs/{name}"


async def _request(
    query: Query, method: str, path: str, parameters: Mapping[str, str], body: object = None
) -> Json:
    if query.jobs is None:
        raise Unavailable("this master has no job scheduler")
    reply: Json = await query.jobs.request(query.view.caller, method, path, parameters, body)
    return reply


async def _read(query: Query, path: str, **parameters: str) -> Json:
    """Read from the jobs API, sharing cached replies among callers with equal permissions."""

    async def fetch(pacer: Pacer) -> Json:
        return await pacer.wait(_request(query, "GET", path, parameters))

    return await query.cache.get((path, *parameters.items(), query.view.key), fetch)


def _needs_attention(job: Json) -> bool:
    if job["state"] in ("stopping", "stopped", "deleting"):
        return False
    update = job["update"] and job["update"]["state"]
    return (
        job["state"] == "degraded"
        or job["run_state"] == RunState.OUT_OF_CONTACT
        or (job["waiting"] > 0 and not job["running"])
        or update in ("awaiting_promotion", "rolling_back", "rolled_back", "failed", "halted")
        or job["last_result"] == "failed"
    )


def _job_text(job: Json) -> str:
    labels = (f"{key}={value}" for key, value in job["labels"].items())
    state = job["run_state"] or job["state"]
    return " ".join([job["name"], state, job["owner"] or "", job["role"], *labels])


def _task_state(task: Json) -> str:
    """Return the state that the page shows. A service's instance is also ready or unhealthy."""
    if task["run"] or task["run_state"] == RunState.OUT_OF_CONTACT:
        return str(task["run_state"])
    return "ready" if task["state"] == "running" else str(task["state"])


def _task_text(task: Json) -> str:
    canary = "canary" if task["canary"] else ""
    return f"instance {task['index']} {task['host']} {_task_state(task)} {canary}"


def _with_agent(query: Query, task: Json) -> Json:
    agent = agent_ref(query.cluster, task["agent_id"])
    if agent["id"] not in query.cluster.agents and task.get("host"):
        agent["name"] = task["host"]
    return task | {"agent": agent}
