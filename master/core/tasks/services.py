"""Find the tasks that their frameworks have labelled as instances of services, or as shells."""

from __future__ import annotations

from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Task
from mesos_py.model.streams import is_attachable
from mesos_py.model.task_states import is_terminal


def service_instances(c: Cluster, agent: Agent) -> list[Task]:
    """Return the agent's tasks that are labelled as instances of a service and have not ended."""
    return [task for task in _live_tasks(c, agent) if task.unit.service]


def awaited_by_drain(c: Cluster, agent: Agent) -> list[Task]:
    """Return the agent's service instances and shells, for which a drain waits."""
    return [
        task
        for task in _live_tasks(c, agent)
        if task.unit.service or (task.extras is not None and is_attachable(task.extras.labels))
    ]


def _live_tasks(c: Cluster, agent: Agent) -> list[Task]:
    frameworks = ((c.frameworks.get(key[0]), key[1]) for key in agent.tasks)
    tasks = (each.tasks.get(task_id) for each, task_id in frameworks if each is not None)
    return [task for task in tasks if task and not is_terminal(task.state)]
