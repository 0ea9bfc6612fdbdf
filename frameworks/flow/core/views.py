"""JSON summaries of jobs and tasks."""

from __future__ import annotations

from collections import Counter
from itertools import chain
from typing import Any

from frameworks.flow.core.jobs import JobSpec
from frameworks.flow.core.machines import BANDWIDTH, BANDWIDTH_COLUMN, Machines
from frameworks.flow.core.records import KILLED, Job, Task
from frameworks.flow.core.tasks import COMMITTING, RUNNING, STARTING, STOPPING, WAITING, TaskTable
from mesos_py.resources import Resources

_STATES = {
    WAITING: "waiting",
    COMMITTING: "starting",
    STARTING: "starting",
    RUNNING: "running",
    STOPPING: "stopping",
}
_MAX_LISTED = 5


def task_state(table: TaskTable, task: Task) -> str:
    """Return the state of a task as users see it."""
    if task.code is None:
        return _STATES[table.state.item(task.row)]
    killed = task.job.killed and task.note.startswith(KILLED)
    return "finished" if not task.code else "killed" if killed else "failed"


def task_view(table: TaskTable, task: Task) -> dict[str, Any]:
    """Summarize a task."""
    state = task_state(table, task)
    return {
        "task": task.name,
        "task_id": task.task_id,
        "state": state,
        "host": "" if state == "waiting" else task.hostname,
        "exit_code": task.code,
        "note": task.note,
    }


def job_view(table: TaskTable, job: Job) -> dict[str, Any]:
    """Summarize a job. Its `running` count includes tasks that are starting or stopping."""
    counts = Counter(task_state(table, task) for task in job.tasks)
    running = job.unfinished - counts["waiting"]
    if job.unfinished:
        state = "stopping" if job.killed else "running" if running else "waiting"
    else:
        state = "killed" if counts["killed"] else "failed" if counts["failed"] else "finished"
    return {
        "job": job.id,
        "name": job.spec.name,
        "state": state,
        "priority": job.spec.priority,
        "submitted": job.submitted_s,
        "instances": job.spec.instances,
        "waiting": counts["waiting"],
        "running": running,
        "finished": counts["finished"],
        "failed": counts["failed"],
        "killed": counts["killed"],
        "exit_code": job.exit_code,
    }


def warnings_for(spec: JobSpec, machines: Machines) -> list[str]:
    """Return likely mistakes in a job, judging by the current agents. They may yet change."""
    usable = machines.usable
    if not usable.any():
        return []
    warnings = []
    inputs = chain(spec.inputs, *(task.inputs for task in spec.tasks))
    named = {"hosts": set(spec.hosts), "inputs": {host for each in inputs for host in each.hosts}}
    for field, names in named.items():
        hosts = sorted(names)
        if unknown := sorted(names - {hosts[each] for each in machines.find(hosts)[0].tolist()}):
            more = f" and {len(unknown) - _MAX_LISTED} more" if len(unknown) > _MAX_LISTED else ""
            warnings.append(f"{field}: no agent is named {', '.join(unknown[:_MAX_LISTED])}{more}")
    large = usable & (machines.total[:, BANDWIDTH_COLUMN] >= spec.bandwidth_mbps * 1000)
    for name, milli in spec.needs.scalars.items():
        large &= name in machines.names and machines.total[:, machines.names.index(name)] >= milli
    if not large.any():
        needs = describe_needs({**spec.needs.scalars, BANDWIDTH: round(spec.bandwidth_mbps * 1000)})
        warnings.append(f"no agent is large enough for {needs}; the job waits for one")
    return warnings


def describe_needs(needs: dict[str, int]) -> str:
    """Format a shape, such as "cpus:1;mem:128 and 100 Mbit/s"."""
    resources = Resources({name: milli for name, milli in needs.items() if name != BANDWIDTH})
    rate = needs.get(BANDWIDTH, 0) / 1000
    return f"{resources} and {rate:g} Mbit/s" if rate else str(resources)
