"""The first phase of a drain with a deadline, in which services move their own instances.

The agent knows nothing of this phase, because the master holds back its DRAIN event. Frameworks
with service instances or shells on the agent get inverse offers. The phase ends when those tasks
have ended, or at the deadline. The master does not wait for a framework that declines.

The phase also waits for each batch task whose time limit ends before the deadline.
"""

from __future__ import annotations

from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Task
from master.core.tasks.kills import copy_policy, send_kill
from master.core.tasks.services import awaited_by_drain, service_instances
from mesos_py.base.clock import Now
from mesos_py.v1 import maintenance_pb2 as mt
from mesos_py.v1 import types_pb2 as pb

# The polling interval during a drain, for noticing declined inverse offers, kills and wall clock
# changes.
REVIEW_S: Final = 1.0


def remaining_s(c: Cluster, agent: Agent, now: Now) -> float:
    """Return how much longer the drain may wait for tasks, or 0 if it need not wait."""
    assert agent.drain is not None
    left_s = max(0.0, agent.drain.deadline.nanoseconds / 1e9 - now.wall_s)
    is_moving = not all(_has_declined(c, task) for task in awaited_by_drain(c, agent))
    tasks = c.ledger.tenants(agent.agent_id)
    is_finishing = any(each.until_s <= now.monotonic_s + left_s for each in tasks)
    return left_s if is_moving or is_finishing else 0.0


def _has_declined(c: Cluster, task: Task) -> bool:
    response = c.inverse.statuses.get((task.agent_id, task.framework_id))
    return response is not None and response.status == mt.InverseOfferStatus.DECLINE


def cap_grace_periods(c: Cluster, agent: Agent) -> None:
    """Apply the drain's `max_grace_period` to the instances that their frameworks are killing."""
    assert agent.drain is not None
    if not agent.drain.config.HasField("max_grace_period"):
        return
    cap = agent.drain.config.max_grace_period
    for task in sorted(service_instances(c, agent), key=lambda each: each.task_id):
        if task.kill_pending and task.kill_grace_s > cap.nanoseconds / 1e9:
            policy = copy_policy(task.pending_kill) or pb.KillPolicy()
            policy.grace_period.CopyFrom(cap)
            send_kill(c, task, policy)
