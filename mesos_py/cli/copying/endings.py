"""Explain why the files of a task may not be the final results of its run.

The functions return "" if the files are final.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from mesos_py.cli import work
from mesos_py.errors import NotFound
from mesos_py.model.task_states import is_terminal, short_name
from mesos_py.model.work_names import Work

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.types_pb2 import Task


def why_not_ended(client: OperatorClient, run: Work | None, task: Task) -> str:
    """Check that the task has ended, and that no other will follow it. Raises MesosPyError."""
    if not is_terminal(task.state):
        return f"the task has not ended; its state is {short_name(task.state)}"
    if run is None or run.job is None or not run.is_active:
        return ""
    if run.number is not None:
        query = {"number": str(run.number), "from": str(run.number + (run.only or 0))}
        rows = work.request(client, "GET", "/submissions", query)["submissions"]
        parts = [row if run.only is None else row["records"][0] for row in rows]
        return "" if all("end_time" in each for each in parts) else "the run has not ended"
    try:
        runs = work.request(client, "GET", f"/jobs/{run.job}", {"limit": "1"})["runs"]
    except NotFound:
        return ""
    copied = int(task.task_id.value.split(".")[-3])
    for each in runs:
        if each["run"] == copied and each["state"] == "running":
            return "the run has not ended"
        if each["run"] > copied and each["state"] in ("running", "failed", "stopped"):
            return f"these are the files of run {copied}, because run {each['run']} has no task"
    return ""
