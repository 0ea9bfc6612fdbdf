"""The console's pages of one named job: a service, a system job or a batch job."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final

from master.console.pages import job_api, runs
from master.console.pages.names import agent_ref
from master.console.paging import Json, Query, searchable
from mesos_py.model.run_states import RunState

# The maximum number of instances to fetch, which bounds the decoding work for each page refresh.
MAX_INSTANCES: Final = 1000
_TASK_ORDERS: Final[dict[str, Callable[[Json], Any]]] = {
    "index": lambda task: (task["run"], task["index"], task["version"]),
    "state": lambda task: (task["ready"], _task_state(task)),
    "version": lambda task: task["version"],
    "host": lambda task: task["host"] or "",
    "started": lambda task: task["start_time"] or 0.0,
}


async def job(query: Query) -> Json:
    """Describe one job, with one page of its instances."""
    status = await job_api.read(query, _path(query), limit=str(MAX_INSTANCES), actions="true")
    tasks = searchable(query, status["tasks"], _task_text, _TASK_ORDERS, "index")
    return status | {
        "tasks": await tasks.page(query, lambda each: _with_agent(query, each)),
        "extension": runs.extension(query, status["task_prefix"], status["actions"]),
        "task_limit": MAX_INSTANCES,
        "ended": [_with_agent(query, each) for each in status["ended"]],
    }


async def history(query: Query) -> Json:
    """Return a job's versions and events."""
    return await job_api.read(query, f"{_path(query)}:history")


async def definition(query: Query) -> Json:
    """Return one version of a job as a job file."""
    # Imported lazily to keep start-up fast.
    import tomlkit

    reply = await job_api.read(query, f"{_path(query)}:export", version=query.required("version"))
    text = await asyncio.to_thread(tomlkit.dumps, reply["job"])
    return {"version": reply["version"], "text": text}


def _path(query: Query) -> str:
    return job_api.job_path(query.required("name"))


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
