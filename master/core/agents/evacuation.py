"""The first phase of a drain, in which batch tasks finish and services move their instances.

The agent knows nothing of this phase, because the master holds back its DRAIN event. Frameworks
with service instances on the agent get inverse offers. The phase ends when all tasks have ended, or
at the deadline. The master does not wait for the services of a framework that declines.

There is no default deadline, and a task needs no time limit to be awaited. Most trainings have no
limit, and killing one can destroy days of work, so only an operator may decide when that happens.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Task
from master.core.tasks import reconcile
from master.core.tasks.kills import copy_policy, send_kill
from master.core.tasks.services import batch_tasks, service_instances
from mesos_py.base.clock import Now
from mesos_py.model.drains import deadline_of
from mesos_py.model.work_names import JOB_FRAMEWORK_ID
from mesos_py.v1 import maintenance_pb2 as mt
from mesos_py.v1 import types_pb2 as pb

# The polling interval during a drain, for noticing declined inverse offers, kills and wall clock
# changes.
REVIEW_S: Final = 1.0


def remaining_s(c: Cluster, agent: Agent, now: Now) -> float:
    """Return how much longer the drain may wait for tasks, or 0 if it need not wait."""
    assert agent.drain is not None
    is_moving = not all(_has_declined(c, task) for task in service_instances(c, agent))
    # The tasks of an agent that is away are unknown, and may well be running.
    if is_moving or batch_tasks(c, agent) or not agent.connected:
        return max(0.0, deadline_of(agent.drain) - now.wall_s)
    return 0.0


def _has_declined(c: Cluster, task: Task) -> bool:
    response = c.inverse.statuses.get((task.agent_id, task.framework_id))
    return response is not None and response.status == mt.InverseOfferStatus.DECLINE


def warn_owners(c: Cluster, agent: Agent, now: Now) -> None:
    """Announce the deadline once to each batch task that may still be running by then."""
    assert agent.drain is not None
    deadline_s = deadline_of(agent.drain)
    for task in sorted(batch_tasks(c, agent), key=lambda each: each.task_id):
        key = task.framework_id, task.task_id
        is_at_risk = task.until_s - now.monotonic_s > deadline_s - now.wall_s
        # The job scheduler learns the deadline from its inverse offer.
        if not is_at_risk or key in agent.drain_warned or JOB_FRAMEWORK_ID.fullmatch(key[0]):
            continue
        moment = f"{datetime.fromtimestamp(deadline_s, UTC):%Y-%m-%d %H:%M:%S} UTC"
        text = f"Its agent is being drained, and stops it at {moment} if it still runs"
        if reconcile.send_warning(c, task, text, now):
            agent.drain_warned |= {key}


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
