"""Track the tasks of removed frameworks while the tasks are in their kill grace period.

Such a task is listed as TASK_KILLING until its agent reports the exit. Normal preemption does not
apply, because there is no scheduler to notify. Instead, the master shortens the grace period itself
once other work is waiting.
"""

from __future__ import annotations

from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.records import Framework, Task
from master.core.tasks import kills, master_updates
from mesos_py.base.clock import Now
from mesos_py.model.task_states import TASK_KILLED, TASK_KILLING
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

REVIEW_S: Final = 5.0
# Work that has waited longer than this is assumed to be short of resources.
_PATIENCE_S: Final = 2.0
_REMOVED: Final = pb.TaskStatus.REASON_FRAMEWORK_REMOVED


def keep(c: Cluster, framework: Framework, task: Task, message: str, now: Now) -> None:
    """Mark a removed framework's running task as TASK_KILLING, and track it until it exits."""
    c.leftovers.setdefault(task.agent_id, []).append((framework, task, message))
    c.agents[task.agent_id].tasks.discard((task.framework_id, task.task_id))
    task.state = TASK_KILLING
    status = master_updates.master_status(
        task.task_id, task.agent_id, TASK_KILLING, _REMOVED, message, now
    )
    master_updates.record(c, task, status, now)


def end(
    c: Cluster,
    framework: Framework,
    task: Task,
    message: str,
    now: Now,
    reported: pb.TaskStatus | None = None,
) -> None:
    """Record a removed framework's task as killed, with the exit status that was `reported`."""
    task.state, task.kill_pending = TASK_KILLED, False
    status = master_updates.master_status(
        task.task_id, task.agent_id, TASK_KILLED, _REMOVED, message, now
    )
    if reported is not None and reported.HasField("exit_status"):
        status.exit_status.CopyFrom(reported.exit_status)
    master_updates.record(c, task, status, now)
    c.complete(framework, task, now)


def settle(c: Cluster, agent_id: str, now: Now, reported: pb.TaskStatus | None = None) -> None:
    """Mark removed frameworks' tasks on an agent as killed once they hold no resources."""
    for entry in c.leftovers.pop(agent_id, ()):
        framework, task, message = entry
        if c.lingers(agent_id, task.framework_id, "task", task.task_id):
            c.leftovers.setdefault(agent_id, []).append(entry)
        else:
            end(c, framework, task, message, now, reported)


def watch(c: Cluster, agent_id: str, now: Now) -> None:
    """Schedule a check for whether to speed up the kills of removed frameworks' tasks."""
    if ("leftovers", agent_id) not in c.timers:
        c.timers.set(("leftovers", agent_id), now.monotonic_s + REVIEW_S)


def review(c: Cluster, agent_id: str, now: Now) -> None:
    """Shorten the grace period of removed frameworks' tasks on an agent if any work is waiting."""
    holders = [each for each in c.lingering_on(agent_id) if each.kind == "task"]
    if holders and c.allocator.waiting_since_s() > now.monotonic_s - _PATIENCE_S:
        watch(c, agent_id, now)
        return
    for holder in holders:
        command = agent_pb2.Event.KillTask(kill_policy=kills.revocation_policy(c))
        command.framework_id.value, command.task_id.value = holder.framework_id, holder.name
        event = agent_pb2.Event(type=agent_pb2.Event.KILL_TASK, kill_task=command)
        c.to_agent(c.agents[agent_id], event)
