"""Find the tasks that their frameworks have labelled as instances of services."""

from __future__ import annotations

from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Task
from mesos_py.model.task_states import is_terminal


def service_instances(c: Cluster, agent: Agent) -> list[Task]:
    """Return the agent's tasks that are labelled as instances of a service and have not ended."""
    frameworks = ((c.frameworks.get(key[0]), key[1]) for key in agent.tasks)
    tasks = (each.tasks.get(task_id) for each, task_id in frameworks if each is not None)
    return [task for task in tasks if task and task.unit.service and not is_terminal(task.state)]
