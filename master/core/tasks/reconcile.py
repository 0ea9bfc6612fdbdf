"""Handle RECONCILE by reporting the master's view of a framework's tasks.

As in Mesos v1, the updates have SOURCE_MASTER, REASON_RECONCILIATION and no UUID.
"""

from __future__ import annotations

from master.core.state.cluster import Cluster
from master.core.state.records import Framework, Task
from master.core.tasks import master_updates
from mesos_py.base.clock import Now
from mesos_py.model.task_states import (
    NOT_ON_AGENT,
    TASK_GONE,
    TASK_GONE_BY_OPERATOR,
    TASK_RUNNING,
    TASK_STAGING,
    TASK_UNKNOWN,
    TASK_UNREACHABLE,
    TaskState,
    is_terminal,
)
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb


def reconcile(c: Cluster, framework: Framework, call: sched.Call.Reconcile, now: Now) -> None:
    if not call.tasks:
        for task in list(framework.tasks.values()):
            send_current_state(c, framework, task, now)
        return
    for item in call.tasks:
        reconcile_task(c, framework, item.task_id.value, item.agent_id.value, now)


def reconcile_task(c: Cluster, framework: Framework, task_id: str, agent_id: str, now: Now) -> None:
    """Send the reconciliation update for one task, unless its agent may still re-register."""
    task = framework.tasks.get(task_id)
    if task is not None:
        send_current_state(c, framework, task, now)
        return
    earmark = c.transactions.earmark_of(framework.framework_id, task_id)
    if earmark is not None:
        why = "reconciliation: its claim is pending"
        reason = pb.TaskStatus.REASON_RECONCILIATION
        status = master_updates.master_status(
            task_id, earmark.agent_id, TASK_STAGING, reason, why, now
        )
        master_updates.send(c, framework, status)
        return
    agent = c.agents.get(agent_id)
    if may_reregister(c, framework, agent_id, now):
        # Send nothing; the client retries.
        c.drop("reconcile-too-early", framework=framework.framework_id, task=task_id)
    elif agent_id in c.gone:
        why = "its agent was marked gone"
        _send(c, framework, task_id, agent_id, TASK_GONE_BY_OPERATOR, why, now)
    elif agent is None:
        # Includes unreachable tasks if the request has no agent ID.
        _send(c, framework, task_id, agent_id, TASK_UNKNOWN, "unknown to the master", now)
    elif agent.unreachable is not None:
        why = "its agent is unreachable"
        _send(c, framework, task_id, agent_id, TASK_UNREACHABLE, why, now)
    else:
        _send(c, framework, task_id, agent_id, TASK_GONE, NOT_ON_AGENT, now)


def may_reregister(c: Cluster, framework: Framework, agent_id: str, now: Now) -> bool:
    """Return whether the agent (any, if the ID is empty) may yet report unknown tasks."""
    if agent_id in c.agents or agent_id in c.gone:
        return False
    if agent_id in c.expected or agent_id in c.admissions or (not agent_id and c.expected):
        return True
    if c.options.durable:
        return c.identity.may_lack_agents
    # Without a registry, the previous leader's agents are unknown. Allow them the agent timeout if
    # the framework predates this term.
    since_s = now.monotonic_s - max(framework.registered.monotonic_s, c.recovery.arrival_s)
    return framework.predates_term and since_s < c.options.agent_timeout_s


def send_current_state(c: Cluster, framework: Framework, task: Task, now: Now) -> None:
    _send_known(c, framework, task, task.reported_state, now)


def send_running(c: Cluster, framework: Framework, task: Task, text: str, now: Now) -> None:
    """Tell a scheduler of a change in its running task's CPU loan or GPU warnings.

    The update repeats the latest health and container status. Nothing is sent before the agent's
    own TASK_RUNNING update, because that update will include the change.
    """
    if task.state == task.reported_state == TASK_RUNNING:
        master_updates.send(c, framework, _running_status(task, text, now))


def send_warning(
    c: Cluster, task: Task, text: str, now: Now, *, blocking_since_s: float | None = None
) -> bool:
    """Send a warning for the owner of a running task. Return False if that is not possible yet."""
    if not task.state == task.reported_state == TASK_RUNNING:
        return False
    status = _running_status(task, text, now)
    status.warning = text
    if blocking_since_s is not None:
        status.blocking_since_time = blocking_since_s
    return master_updates.send(c, c.frameworks[task.framework_id], status)


def _running_status(task: Task, text: str, now: Now) -> pb.TaskStatus:
    status = pb.TaskStatus(
        task_id=pb.TaskID(value=task.task_id),
        agent_id=pb.AgentID(value=task.agent_id),
        state=TASK_RUNNING,
        source=pb.TaskStatus.SOURCE_MASTER,
        message=text,
        timestamp=now.wall_s,
    )
    for earlier in task.statuses:
        if earlier.HasField("healthy"):
            status.healthy = earlier.healthy
        for name in ("check_status", "container_status", "executor_id", "labels"):
            if earlier.HasField(name):
                getattr(status, name).CopyFrom(getattr(earlier, name))
    master_updates.annotate(status, task, now)
    return status


def resend_terminal_state(c: Cluster, framework: Framework, task: Task, now: Now) -> None:
    """Resend a task's terminal state when its agent will no longer retry the update."""
    sent = _send_known(c, framework, task, task.state, now)
    if sent and (task.update_state is None or not is_terminal(task.update_state)):
        # If the agent returns, its older non-terminal updates must not be forwarded.
        task.update_state, task.update_uuid = task.state, b""


def _send_known(
    c: Cluster, framework: Framework, task: Task, state: TaskState.ValueType, now: Now
) -> bool:
    status = master_updates.master_status(
        task.task_id,
        task.agent_id,
        state,
        pb.TaskStatus.REASON_RECONCILIATION,
        "reconciliation: latest task state",
        now,
    )
    if task.executor_id is not None:
        status.executor_id.value = task.executor_id
    if task.statuses:
        latest = task.statuses[-1]
        if is_terminal(state) and latest.HasField("exit_status"):
            # This answer can overtake the agent's own update after a failover.
            status.exit_status.CopyFrom(latest.exit_status)
        if latest.HasField("results"):
            status.results.CopyFrom(latest.results)
        if latest.HasField("total_usage"):
            status.total_usage.CopyFrom(latest.total_usage)
        if latest.wait_reason and latest.state == state:
            status.wait_reason = latest.wait_reason
        if latest.sidecar_exits:
            status.sidecar_exits = latest.sidecar_exits
            status.sidecar_down = latest.sidecar_down
        if latest.failed_probes:
            status.failed_probes = latest.failed_probes
        if latest.HasField("healthy"):
            status.healthy = latest.healthy
        if latest.HasField("check_status"):
            status.check_status.CopyFrom(latest.check_status)
        if latest.HasField("container_status"):
            status.container_status.CopyFrom(latest.container_status)
    task.statuses.add_venv_versions(status)
    master_updates.annotate(status, task, now)
    return master_updates.send(c, framework, status)


def _send(
    c: Cluster,
    framework: Framework,
    task_id: str,
    agent_id: str,
    state: TaskState.ValueType,
    why: str,
    now: Now,
) -> None:
    status = master_updates.master_status(
        task_id,
        agent_id,
        master_updates.for_framework(framework, state),
        pb.TaskStatus.REASON_RECONCILIATION,
        f"reconciliation: {why}",
        now,
    )
    if state == TASK_GONE:
        status.not_on_agent = True
    if agent_id in c.agents:
        master_updates.set_unreachable_time(status, c.agents[agent_id])
    master_updates.send(c, framework, status)
