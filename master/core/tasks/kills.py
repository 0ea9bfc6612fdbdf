"""Send kills and signals to agents, and remember kills for resending after a reconnect."""

from __future__ import annotations

from master.core.state.cluster import Cluster
from master.core.state.records import Task
from mesos_py.errors import Conflict, Refused, Unavailable
from mesos_py.model.stopping import grace_of
from mesos_py.model.task_states import TASK_KILLING, TASK_RUNNING, short_name
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb


def copy_policy(policy: pb.KillPolicy | None) -> pb.KillPolicy | None:
    # Copy, because a submessage keeps its whole batch in memory.
    if policy is None:
        return None
    copy = pb.KillPolicy()
    copy.CopyFrom(policy)
    return copy


def grace_limits(c: Cluster) -> pb.GraceLimits:
    """Return the master's caps on kill grace periods, so that schedulers can report them."""
    longest_s = c.options.max_kill_grace_s
    revocation_s = min(longest_s, c.options.revocation_kill_grace_s)
    return pb.GraceLimits(max_seconds=longest_s, revocation_seconds=revocation_s)


def revocation_policy(c: Cluster) -> pb.KillPolicy:
    """Return a kill policy with the maximum grace period for a preempted task."""
    policy = pb.KillPolicy()
    policy.grace_period.nanoseconds = int(c.options.revocation_kill_grace_s * 1e9)
    return policy


def send_kill(c: Cluster, task: Task, policy: pb.KillPolicy | None) -> None:
    """Ask the agent to kill a task, and mark the kill as pending.

    A kill can be lost with its stream, so it is resent if the agent re-registers with the task
    alive. The task's `kill_cause` sets the reason of the terminal update. A further kill can only
    shorten the grace period.
    """
    earlier_s = grace_of(task.pending_kill) if task.kill_pending else None
    was_terminating = task.is_terminating
    task.kill_pending, task.pending_kill, task.tenant = True, copy_policy(policy), None
    limit_s = c.options.max_kill_grace_s if earlier_s is None else earlier_s
    if task.kill_grace_s > limit_s:
        policy = task.pending_kill = task.pending_kill or pb.KillPolicy()
        policy.grace_period.nanoseconds = int(limit_s * 1e9)
    is_long = task.kill_grace_s > c.options.revocation_kill_grace_s
    task.has_long_grace = is_long and not was_terminating
    work = c.account_work.get(task.agent_id)
    if work is not None and (entry := work.get((task.framework_id, task.task_id))) is not None:
        entry.grace_s = min(entry.grace_s, task.kill_grace_s)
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


def send_signal(c: Cluster, task: Task, name: str) -> None:
    """Ask the agent to signal a task's program. Raises MesosPyError if that is not possible."""
    agent, subject = c.agents.get(task.agent_id), f"task {task.task_id!r}"
    if task.state not in (TASK_RUNNING, TASK_KILLING):
        state = short_name(task.state)
        raise Conflict(f"{subject} is not running: {state}", state=state)
    if task.executor_id is not None:
        raise Refused(f"{subject} runs in an executor, and only command tasks take signals")
    if agent is None or not agent.connected:
        raise Unavailable(f"{subject}: its agent is not connected")
    command = agent_pb2.Event.SignalTask(signal=name)
    command.framework_id.value, command.task_id.value = task.framework_id, task.task_id
    c.to_agent(agent, agent_pb2.Event(type=agent_pb2.Event.SIGNAL_TASK, signal_task=command))
