"""Send task kills to agents, and remember them for resending after a reconnect."""

from __future__ import annotations

from master.core.state.cluster import Cluster
from master.core.state.records import Task
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb


def copy_policy(policy: pb.KillPolicy | None) -> pb.KillPolicy | None:
    # Copy, because a submessage keeps its whole batch in memory.
    if policy is None:
        return None
    copy = pb.KillPolicy()
    copy.CopyFrom(policy)
    return copy


def send_kill(c: Cluster, task: Task, policy: pb.KillPolicy | None) -> None:
    """Ask the agent to kill a task, and mark the kill as pending.

    A kill can be lost with its stream, so it is resent if the agent re-registers with the task
    alive. The task's `kill_cause` sets the reason of the terminal update.
    """
    task.kill_pending = True
    task.pending_kill = copy_policy(policy)
    agent = c.agents.get(task.agent_id)
    if agent is None:
        return
    command = agent_pb2.Event.KillTask(
        framework_id=pb.FrameworkID(value=task.framework_id),
        task_id=pb.TaskID(value=task.task_id),
    )
    if policy is not None:
        command.kill_policy.CopyFrom(policy)
    if task.kill_cause is not None:
        command.reason, command.message = task.kill_cause
    c.to_agent(agent, agent_pb2.Event(type=agent_pb2.Event.KILL_TASK, kill_task=command))
