"""Wait for the agent of a job's task, for as long as the job scheduler does."""

from __future__ import annotations

import time
from functools import partial
from typing import TYPE_CHECKING, Final

import click

from mesos_py.cli import instances, work
from mesos_py.cli.output import printable
from mesos_py.errors import Conflict, Forbidden, NotFound, NotLeader, Unavailable

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.types_pb2 import Task

_POLL_S: Final = 2.0


def await_agent(client: OperatorClient, task: Task, *, says: bool) -> bool:
    """Block while a job waits for the task's agent, and with `says` say why.

    Returns whether it blocked.
    """
    said = ""
    while True:
        try:
            reason = _wait_reason(client, task)
        except NotFound:
            reason = ""
        except Unavailable, NotLeader:
            reason = said  # The wait outlasts a restart of the master.
        if not reason:
            return bool(said)
        if says and reason != said:
            click.echo(f"note: {printable(reason)}", err=True)
        said = reason
        time.sleep(_POLL_S)


def _wait_reason(client: OperatorClient, task: Task) -> str:
    if not instances.belongs(task, ""):
        return ""
    task_id, agent_id = task.task_id.value, task.agent_id.value
    try:
        works = work.resolve(partial(work.request, client), task_id, kind="job").works
    except Conflict, Forbidden:
        # Jobs are off, or the caller may not ask the job scheduler.
        return ""
    if not works or not works[0].job:
        return ""
    job = work.request(client, "GET", f"/jobs/{works[0].job}", instances.ALL_TASKS)
    if (row := next((each for each in job["tasks"] if each["task_id"] == task_id), None)) is None:
        return ""
    if row["state"] == "unreachable":
        reasons = (each["reason"] for each in job["waits"] if each["run"] == row["run"])
        own = (each for each in reasons if "is unreachable" in each and row["host"] in each)
        return next(own, "the task's agent is unreachable")
    agents = (e for e in client.agents(agent_ids=[agent_id]) if e.agent_info.id.value == agent_id)
    is_connected = any(each.state == "connected" for each in agents)
    return "" if is_connected else "waits for the task's agent to reconnect"
