"""Divide the tasks of an agent into instances of services and batch tasks."""

from __future__ import annotations

from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Task
from mesos_py.model.task_states import is_terminal


def service_instances(c: Cluster, agent: Agent) -> list[Task]:
    """Return the agent's tasks that are labelled as instances of a service and have not ended."""
    return [task for task in _live_tasks(c, agent) if task.unit.service]


def batch_tasks(c: Cluster, agent: Agent) -> list[Task]:
    """Return the agent's other tasks that have not ended, which include shells and workers."""
    return [task for task in _live_tasks(c, agent) if not task.unit.service]


def _live_tasks(c: Cluster, agent: Agent) -> list[Task]:
    frameworks = ((c.frameworks.get(key[0]), key[1]) for key in agent.tasks)
    tasks = (each.tasks.get(task_id) for each, task_id in frameworks if each is not None)
    return [task for task in tasks if task and not is_terminal(task.state)]
