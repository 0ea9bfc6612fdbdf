"""Resolution of command-line arguments to agents, frameworks and tasks on the master."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Iterable
from typing import TYPE_CHECKING

from mesos_py.base.local_hosts import agent_name
from mesos_py.cli import history
from mesos_py.cli.names import Named, resolve
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.model.history_records import MAX_PAGE, launch_key
from mesos_py.model.task_states import is_terminal, short_name
from mesos_py.model.work_names import latest_group
from mesos_py.v1.history_pb2 import TaskQuery

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.operator_pb2 import Response
    from mesos_py.v1.types_pb2 import FrameworkInfo, Task


def frameworks_of(answer: Response.GetFrameworks) -> list[FrameworkInfo]:
    """Return the registered frameworks followed by the completed ones."""
    return [each.framework_info for each in (*answer.frameworks, *answer.completed_frameworks)]


def framework(client: OperatorClient, text: str, *, ended: bool = True) -> FrameworkInfo:
    """Find a framework by name or id, including completed frameworks if `ended` is true.

    A name that is unique among registered frameworks takes precedence over completed ones.
    """
    answer = client.frameworks()
    available = [each.framework_info for each in answer.frameworks]
    if not ended:
        return resolve("framework", text, available, _framework_name)
    if sum(each.name == text for each in available) == 1:
        return resolve("framework", text, available, _framework_name)
    completed = {each.framework_info.id.value for each in answer.completed_frameworks}
    return resolve(
        "framework",
        text,
        frameworks_of(answer),
        lambda info: _framework_name(info, completed=info.id.value in completed),
    )


def _framework_name(info: FrameworkInfo, *, completed: bool = False) -> Named:
    return Named(info.id.value, info.name, f"{info.name}, completed" if completed else info.name)


def task(
    client: OperatorClient,
    text: str,
    framework_text: str | None = None,
    *,
    prefer_live: bool = False,
) -> Task:
    """Find a task by name or id, optionally within one framework.

    With `prefer_live`, terminated tasks are searched only if no active task matches.
    """
    framework_id = None
    if framework_text is not None:
        framework_id = framework(client, framework_text).id.value
    candidates = client.tasks(framework_id, search=text)
    if prefer_live:
        try:
            live = [each for each in candidates if not is_terminal(each.state)]
            return resolve("task", text, live, _task_name)
        except NotFound:
            pass
    return resolve("task", text, candidates, _task_name)


def framework_tasks(client: OperatorClient, text: str | None, query: TaskQuery) -> list[Task]:
    """Return a framework's tasks from the master's memory, and set `query.framework`.

    If `text` is a name, it matches every framework that has had the name. Raises NotFound if
    neither the master nor the task history knows the framework.
    """
    if not text:
        return client.tasks(search=query.search)
    named = {each.id.value for each in frameworks_of(client.frameworks()) if each.name == text}
    query.framework = text
    if named:
        return [each for framework_id in sorted(named) for each in client.tasks(framework_id)]
    try:
        query.framework = framework(client, text).id.value
    except NotFound:
        if not history.read(client, TaskQuery(framework=text), 1).records:
            raise
        return []
    return client.tasks(query.framework)


def task_or_ended(client: OperatorClient, text: str, framework_text: str | None) -> Task:
    """Find a task like `task`, but also search the task history.

    The history is skipped if the master has a matching live task, or an ended task with exactly
    this id or name.
    """
    with contextlib.suppress(NotFound, Conflict):
        recent = task(client, text, framework_text)
        if not is_terminal(recent.state) or text in (recent.task_id.value, recent.name):
            return recent
    query = TaskQuery(search=text)
    candidates = framework_tasks(client, framework_text, query)
    stored = history.read(client, query, MAX_PAGE)
    candidates += (each.task for each in stored.records)
    by_launch = sorted(candidates, key=lambda each: launch_key(each)[-1])
    latest = {(each.framework_id.value, each.task_id.value): each for each in by_launch}
    try:
        return resolve("task", text, _without_earlier_runs(text, latest.values()), _task_name)
    except NotFound:
        if stored.coverage.gaps:
            why = f"no known task has this id, name or id prefix; {stored.coverage.gaps[0]}"
            raise NotFound("task", text, why) from None
        raise


def _without_earlier_runs(name: str, tasks: Iterable[Task]) -> list[Task]:
    """Drop the tasks called `name` that do not overlap the latest such task."""
    ordered = sorted(tasks, key=lambda each: each.launched_time)
    named = [each for each in ordered if each.name == name != each.task_id.value]
    others = [each for each in ordered if not each.name == name != each.task_id.value]
    group = latest_group(named, lambda e: e.launched_time, lambda e: e.ended_time or math.inf)
    return [*group, *others]


def _task_name(each: Task) -> Named:
    detail = f"{short_name(each.state)}, framework {each.framework_id.value}"
    return Named(each.task_id.value, each.name, detail)


def agent(client: OperatorClient, text: str) -> str:
    """Resolve a host name, id or id prefix to a full agent id."""
    return agent_entry(client, text).agent_info.id.value


def agent_entry(
    client: OperatorClient, text: str, *, connected: bool = True
) -> Response.GetAgents.Agent:
    """Find an agent by host name or id, preferring agents that are not marked gone.

    A reinstalled host has an old and a new agent. The host name selects the connected agent, or the
    disconnected agent if `connected` is false.
    """
    candidates = client.agents(search=text)
    available = [each for each in candidates if each.state != "gone"]
    preferred = [
        each
        for each in available
        if text in (each.agent_info.hostname, agent_name(each.agent_info.hostname))
        and (each.state == "connected") == connected
    ]
    if len(preferred) == 1:
        return preferred[0]
    try:
        return resolve("agent", text, available, _agent_name)
    except NotFound:
        return resolve("agent", text, candidates, _agent_name)


def _agent_name(each: Response.GetAgents.Agent) -> Named:
    info = each.agent_info
    return Named(
        info.id.value, info.hostname, f"{info.hostname}, {each.state}", agent_name(info.hostname)
    )


def devices(agent: Response.GetAgents.Agent, texts: Iterable[str]) -> dict[str, str]:
    """Find devices by index, name or a prefix of the UUID, and return their labels by name.

    The index of a GPU with MIG slices stands for all of its slices.
    """
    labels, found = {d.name: d.index or d.name.partition("=")[2] for d in agent.devices}, []
    for text in texts:
        named = [
            name
            for name, label in labels.items()
            if text in (name, label) or (text.startswith(("GPU-", "MIG-")) and f"={text}" in name)
        ]
        slices = [name for name, label in labels.items() if label.startswith(f"{text}:")]
        if len(named) + bool(slices) != 1:
            known = ", ".join(named + slices or labels.values()) or "none"
            raise InvalidValue("--gpu", text, f"must name one of the agent's devices: {known}")
        found += named + slices
    return {name: labels[name] for name in found}
