"""Say what a drain waits for, for `drain`, `maintenance start` and `agents`."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from mesos_py.base.human_units import counted
from mesos_py.base.local_hosts import agent_name
from mesos_py.cli import queue_text
from mesos_py.cli.output import Row
from mesos_py.errors import Refused
from mesos_py.model.drains import deadline_of
from mesos_py.model.task_states import is_terminal
from mesos_py.model.task_units import unit_labels

if TYPE_CHECKING:
    from mesos_py.operator import OperatorClient
    from mesos_py.v1.operator_pb2 import Response
    from mesos_py.v1.types_pb2 import Task

_MAX_NAMED: Final = 10


def read_work(client: OperatorClient) -> tuple[Sequence[Task], Sequence[Row]]:
    """Return the live tasks and the rows of the queue, as far as the caller may list them."""
    try:
        tasks = [each for each in client.tasks(max_completed=0) if not is_terminal(each.state)]
        return tasks, queue_text.fetch(client)["entries"]
    except Refused:
        return [], []


def names(tasks: Iterable[Task], entries: Sequence[Row]) -> str:
    """Name the jobs of some tasks, with the numbers and owners from the queue's `entries`."""
    titles = {(each["framework_id"], each["job"]): queue_text.title(each) for each in entries}
    owners = {each["framework_id"]: f" of {each['user']}" for each in entries}
    counts = Counter[str]()
    for task in tasks:
        unit = unit_labels(task.labels)
        framework_id, name = task.framework_id.value, unit.need or unit.service or task.name
        counts[titles.get((framework_id, name)) or name + owners.get(framework_id, "")] += 1
    named = [f"{name} ({counted(count)})" for name, count in counts.most_common(_MAX_NAMED)]
    more = f" and {len(counts) - _MAX_NAMED} more" if len(counts) > _MAX_NAMED else ""
    return ", ".join(named) + more


def is_waiting(agent: Response.GetAgents.Agent) -> bool:
    """Return whether the agent's drain is waiting for tasks, and has killed nothing yet."""
    return agent.evacuating and bool(agent.running_tasks or agent.service_instances)


class Progress:
    """A formatter of messages about the agents for which `is_waiting` is true."""

    def __init__(self, client: OperatorClient) -> None:
        self._client = client
        self._counts: dict[str, tuple[int, int]] = {}
        self._work: tuple[Sequence[Task], Sequence[Row]] | None = None

    def describe(self, agent: Response.GetAgents.Agent) -> str:
        """Say what runs on the agent, who owns it, and how the wait ends."""
        agent_id, services = agent.agent_info.id.value, agent.service_instances
        counts = agent.running_tasks, services
        # Read the names only when the counts change, because listing all tasks is expensive.
        if self._counts.setdefault(agent_id, counts) != counts or self._work is None:
            self._work, self._counts[agent_id] = read_work(self._client), counts
        tasks, entries = self._work
        awaited = []
        if (batch := agent.running_tasks - services) > 0:
            awaited.append(f"{counted(batch, 'batch task')} to end")
        if services:
            awaited.append(f"{counted(services, 'service instance')} to move")
        named = names((each for each in tasks if each.agent_id.value == agent_id), entries)
        return f"{' and '.join(awaited)}{f': {named}' if named else ''}. {_ending(agent)}"


def _ending(agent: Response.GetAgents.Agent) -> str:
    command = f"mesos-py drain {agent_name(agent.agent_info.hostname)}"
    if (deadline_s := deadline_of(agent.drain_info)) < math.inf:
        moment = queue_text.local_time(deadline_s)
        text = f"What is left at {moment} is stopped, or now by `{command} --force`."
    else:
        text = f"There is no deadline; `{command}` with --deadline or --force stops what is left."
    if agent.service_instances:
        text += " Until then, an instance that cannot move runs on; `mesos-py job status` says why."
    return text
