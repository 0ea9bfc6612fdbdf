"""Warn the owners of tasks whose GPUs are also used by processes outside the cluster."""

from __future__ import annotations

from collections.abc import Sequence

from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Device
from master.core.tasks import reconcile
from master.core.tasks.idle_gpus import holders
from mesos_py.base.clock import Now


def review(c: Cluster, agent: Agent, now: Now) -> None:
    """Update the tasks of an agent that has just reported its devices."""
    invaded = [each for each in agent.devices if each.outside_users]
    for task, names in holders(c, agent):
        warning = _warning(agent, [each for each in invaded if each.name in names])
        if warning != task.gpu_intrusion:
            task.gpu_intrusion = warning
            text = warning or "Its GPUs are no longer used outside the cluster"
            reconcile.send_running(c, c.frameworks[task.framework_id], task, text, now)


def _warning(agent: Agent, invaded: Sequence[Device]) -> str:
    if not invaded:
        return ""
    # Without process IDs the text stays the same, so a cron job does not warn at each of its runs.
    users = ", ".join(sorted({user for each in invaded for user in each.outside_users}))
    gpus = ", ".join(each.position or each.name for each in invaded)
    return f"Shares GPU {gpus} of {agent.host.hostname} with work of {users} outside the cluster"
