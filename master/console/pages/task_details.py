"""A task's command and usage, relayed from its agent."""

from __future__ import annotations

from itertools import pairwise

from master.console.pages.sandbox import agent_timeout, read_request
from master.console.paging import Json, Query
from mesos_py.model.entry_scripts import as_shell_text
from mesos_py.security.authorization.actions import Action
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.history_pb2 import TaskDetails


async def details(query: Query) -> Json:
    """Return the command and the usage. Each is None if the caller may not view it."""
    caller = query.view.caller
    async with agent_timeout():
        task, found = await query.operator.sandboxes.task_details(read_request(query, ""), caller)
    sees_command = caller.may(Action.VIEW_EXECUTORS, task.user)
    sees_usage = caller.may(Action.VIEW_CONTAINERS, task.user)
    return {
        "command": _command(task, found.command) if sees_command else None,
        "usage": _usage(task, found.usage) if sees_usage else None,
    }


def _command(task: pb.Task, command: TaskDetails.Command) -> Json:
    program, *arguments = command.words or [""]
    if program and task.container.type != pb.ContainerInfo.DOCKER:
        # Drop argv[0], since `program` is shown in its place. Docker arguments have no argv[0].
        del arguments[:1]
    words = [program, *arguments] if program else arguments
    return {
        "text": program if command.shell else as_shell_text(words),
        "of_executor": command.of_executor,
        "truncated": command.truncated,
    }


def _usage(task: pb.Task, usage: TaskDetails.Usage) -> Json:
    intervals = zip(pairwise([0.0, *usage.seconds]), usage.cpus, strict=False)
    return {
        "time": [task.launched_time + each for each in usage.seconds],
        "cpus": [round(each, 3) for each in usage.cpus],
        "mem": [round(each, 2) for each in usage.mem_mb],
        "gpu": [None if each < 0 else round(each, 1) for each in usage.gpu_percent],
        "gpu_mem": [None if each < 0 else round(each) for each in usage.gpu_mem_mb],
        "cpu_seconds": sum((end - start) * cpus for (start, end), cpus in intervals),
    }
