"""Validate a task's templates, supply their variables, and handle requests to re-render them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from agent.core.resources.sandbox_paths import secrets_of
from agent.core.state.agent_state import AgentState
from agent.core.state.effects import PrepareSuccessor, RefreshTemplates
from agent.core.state.records import Executor, Task
from agent.core.tasks import environment
from agent.core.tasks.images import SANDBOX
from mesos_py.errors import InvalidValue
from mesos_py.model import successors, templates
from mesos_py.model.images import has_image
from mesos_py.v1 import types_pb2 as pb


def validate(info: pb.TaskInfo) -> None:
    """Raise InvalidValue for templates that the agent could not apply."""
    listed = info.templates.templates
    if len(listed) > templates.MAX_TEMPLATES:
        reason = f"may have at most {templates.MAX_TEMPLATES} entries"
        raise InvalidValue("templates", len(listed), reason)
    for position, each in enumerate(listed):
        where = f"templates[{position}]"
        if bool(each.path) == bool(each.variable) or set("=\0") & set(each.variable):
            raise InvalidValue(where, each.variable, "needs either a path or a valid variable name")
        if (
            meant := templates.parse_on_change(f"{where}.on_change", each.on_change)
        ) != each.on_change:
            raise InvalidValue(f"{where}.on_change", each.on_change, f"must be spelled {meant!r}")
        if each.variable and meant not in (templates.RESTART, templates.NONE):
            raise InvalidValue(f"{where}.on_change", meant, "a signal cannot change a variable")
        if each.sidecar and all(each.sidecar != other.name for other in info.sidecars):
            raise InvalidValue(f"{where}.sidecar", each.sidecar, "is not one of the sidecars")


def task_of(executor: Executor) -> Task | None:
    """Return a container's command task if the task has templates, or else None."""
    tasks = () if executor.custom else executor.tasks.values()
    return next((each for each in tasks if each.info.templates.templates), None)


def values_of(s: AgentState, task: Task) -> dict[str, object]:
    """Return the values that a task's templates can use, other than service endpoints.

    The values contain nothing that the task itself cannot read.
    """
    info = task.info
    env = environment.for_command(s, task.executor, info)
    if has_image(info.container):
        env["MESOS_SANDBOX"] = SANDBOX
        del env["PATH"]
    env |= environment.command_variables(info.command)
    secrets = {
        each.container_path: each.data.decode(errors="surrogateescape")
        for each in secrets_of("container", info.container)
    }
    variables = info.command.environment.variables
    secrets |= {each.name: env[each.name] for each in variables if each.type == each.SECRET}
    return {"constants": info.templates.constants, "env": env, "secrets": secrets}


def on_refresh(s: AgentState, framework_id: str, data: bytes) -> None:
    """Re-render the templates of running tasks with new service endpoints from their scheduler."""
    try:
        refresh = templates.decode_refresh(data)
    except InvalidValue:
        s.drop("invalid template refresh", framework=framework_id)
        return
    for task in _running(s, framework_id, refresh.task_ids):
        if task_of(task.executor) is not None:
            s.effects.append(RefreshTemplates(task.executor.container_id, refresh))


def on_successor(s: AgentState, framework_id: str, data: bytes) -> None:
    """Prepare a running task's successor, or give running tasks edited templates."""
    try:
        message = successors.decode(data)
    except InvalidValue:
        s.drop("invalid successor", framework=framework_id)
        return
    if isinstance(message, successors.Prepare):
        for task in _running(s, framework_id, [message.task.task_id.value]):
            # The master has authorized only the running task's user.
            message.task.command.user = task.info.command.user
            # A new task gets stable addresses, whereas a reloaded task keeps what it has.
            uses_addresses = message.downloads or task.info.templates.uses_addresses
            message.task.templates.uses_addresses = uses_addresses
            s.effects.append(PrepareSuccessor(task.executor.container_id, message))
        return
    for task in _running(s, framework_id, message.refresh.task_ids):
        if len(listed := task.info.templates.templates) == len(message.texts):
            for template, text in zip(listed, message.texts, strict=True):
                template.text = text
            s.journal.task(task)
            s.effects.append(RefreshTemplates(task.executor.container_id, message.refresh))


def _running(s: AgentState, framework_id: str, task_ids: Iterable[str]) -> Iterator[Task]:
    for task in filter(None, (s.tasks.get((framework_id, each)) for each in task_ids)):
        executor = task.executor
        if executor.pid is None or executor.custom or not executor.tasks:
            continue
        # Another user may have reused the framework ID, and must not change the templates of the
        # earlier user's tasks.
        if executor.framework is s.frameworks.get(framework_id) and not executor.abandoned:
            yield task
