"""Forward status updates to frameworks, and acknowledgements and kills to agents."""

from __future__ import annotations

from typing import Final

from master.core.frameworks.framework_lifecycle import send_shutdown
from master.core.offers import loans
from master.core.state import encoded_events
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Framework, Task
from master.core.tasks import extensions, leftovers, master_updates, preemption, reconcile
from master.core.tasks.kills import copy_policy, send_kill
from master.core.transactions import earmarks
from mesos_py.base.clock import Now
from mesos_py.base.ids import UUID_BYTES, check_id
from mesos_py.errors import InvalidValue
from mesos_py.model.stopping import check_kill_policy
from mesos_py.model.task_states import (
    REPORTED,
    STORED,
    TASK_KILLED,
    TERMINAL,
    TaskState,
    is_terminal,
    may_follow,
)
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

MAX_EARLY_KILLS: Final = 1000
MAX_TERMINAL_ACKS: Final = 200
# An agent that has answered this many later pings has processed an acknowledgement. The first ping
# may predate it, and the last leaves time to checkpoint it.
CONFIRMING_PINGS: Final = 3
_TRANSITIONS: Final = frozenset((a, b) for a in STORED for b in STORED if may_follow(a, b))
_RETURNED: Final = frozenset({pb.TASK_DROPPED, pb.TASK_LOST})
_COUNTERS: Final = {state: f"task_states/{pb.TaskState.Name(state)}" for state in STORED}


def on_update(c: Cluster, agent: Agent, call: agent_pb2.Call.Update, now: Now) -> None:
    """Apply and forward a status update, which the agent retries until it is acknowledged."""
    framework_id = call.framework_id.value
    # Read each field once: protobuf access is several times slower than a local.
    status, latest = call.status, call.latest_state
    task_id, state, uuid = status.task_id.value, status.state, status.uuid
    c.counters["updates_received"] += 1
    if state not in REPORTED or latest not in REPORTED:
        c.drop("update-impossible-state", task=task_id, state=state)
        return
    framework = c.frameworks.get(framework_id)
    task = framework.find(task_id) if framework is not None else None
    here = task is not None and task.agent_id == agent.agent_id
    if not here and latest in TERMINAL:
        # A forgotten task may still hold resources.
        c.release_lingering(agent.agent_id, framework_id, "task", task_id, now)
        leftovers.settle(c, agent.agent_id, now, status)
    if framework is None or len(uuid) != UUID_BYTES:
        _handle_unacknowledgeable(c, agent, framework, task if here else None, call, now)
        return
    drop_reason, raw = "", status.SerializeToString()
    if uuid in agent.terminal_acks and agent.was_acknowledged(framework_id, task_id, uuid):
        # The acknowledgement crossed this retry or never reached the agent.
        drop_reason = "update-acknowledged"
        if task is not None and here and task.update_uuid == uuid:
            c.complete(framework, task, now)
    elif task is not None and not here:
        # The task was relaunched on another agent. The framework would attribute this update to the
        # new copy.
        drop_reason = "update-other-agent"
    elif task is not None:
        apply(c, task, status, latest, now, raw)
        if task.update_state in TERMINAL and state not in TERMINAL:
            # The framework has already seen a terminal state.
            drop_reason = "update-after-the-end"
        is_plain = task.loans is None and task.idle is None and not task.gpu_intrusion
        raw = raw if is_plain else _annotated(status, task, now)
    elif framework_id in agent.reused_ids:
        drop_reason = "update-of-earlier-owner"
    if drop_reason:
        c.drop(drop_reason, task=task_id, agent=agent.agent_id)
        _send_ack(c, agent, framework_id, task_id, uuid)
        return
    # Forward updates of unknown tasks too: only an acknowledgement stops the agent's retries.
    if framework.link is None:
        c.drop("update-framework-away", framework=framework_id, task=task_id)
        return
    c.encoded.encoded_to_framework(framework.link, encoded_events.update(raw))
    c.counters["updates_forwarded"] += 1


def _annotated(status: pb.TaskStatus, task: Task, now: Now) -> bytes:
    """Serialize a status with the master's additions, which schedulers expect in every update."""
    copy = pb.TaskStatus()
    copy.CopyFrom(status)
    master_updates.annotate(copy, task, now)
    return copy.SerializeToString()


def apply(
    c: Cluster,
    task: Task,
    status: pb.TaskStatus,
    latest: TaskState.ValueType,
    now: Now,
    raw: bytes | None = None,
) -> None:
    """Apply a reported status, serialized as `raw`, and release a terminal task's resources."""
    state = status.state
    newest = state if state in TERMINAL else latest
    if newest != task.state:
        if (task.state, newest) in _TRANSITIONS:
            task.state = newest
            c.counters[_COUNTERS[newest]] += 1
        else:
            c.drop(
                "update-backwards",
                task=task.task_id,
                state=pb.TaskState.Name(task.state),
                reported=pb.TaskState.Name(newest),
            )
    if newest in TERMINAL:
        task.kill_pending = False
        task.released_wall_s = task.released_wall_s or now.wall_s
        # The processes have exited, even if the state transition was rejected.
        c.release(task.agent_id, task.holder, now)
        if task.loans is not None:
            # This must follow `release`. Otherwise `end_loan` would take back the CPUs that the
            # lending task had lent, and needlessly rescind the offers that contain them.
            loans.end_loan(c, task, now)
    elif task.extras is not None:
        extensions.adopt(c, task, status, now)
    if task.update_state is None or (task.update_state, state) in _TRANSITIONS:
        if state in _RETURNED and state != task.update_state and status.not_on_agent:
            c.counters["launches_returned"] += 1
        if state == TASK_KILLED and task.update_state != TASK_KILLED:
            preemption.count_loss(c, task, status)
        master_updates.record(c, task, status, now, raw)
        task.update_state = state
        task.update_uuid = status.uuid
    elif state in TERMINAL:
        # Keep the first terminal state, but expect an acknowledgement for this update.
        task.update_uuid = status.uuid


def _handle_unacknowledgeable(
    c: Cluster,
    agent: Agent,
    framework: Framework | None,
    task: Task | None,
    call: agent_pb2.Call.Update,
    now: Now,
) -> None:
    """Handle an update that cannot be acknowledged: no UUID or an unknown framework."""
    task_id, uuid = call.status.task_id.value, call.status.uuid
    if framework is None:
        c.drop("update-unknown-framework", framework=call.framework_id.value, task=task_id)
        if uuid:
            # The agent expects an acknowledgement, so it missed the framework's removal.
            send_shutdown(c, agent, call.framework_id.value)
        return
    c.drop("update-without-uuid", task=task_id, agent=agent.agent_id)
    if task is not None and call.latest_state in TERMINAL:
        # The agent will not retry: it considers the framework removed, but the framework has
        # resubscribed with an ID that this master had forgotten.
        status = pb.TaskStatus()
        status.CopyFrom(call.status)
        status.ClearField("uuid")
        apply(c, task, status, call.latest_state, now)
        c.complete(framework, task, now)
        master_updates.send(c, framework, status)


def acknowledge(c: Cluster, framework: Framework, call: sched.Call.Acknowledge, now: Now) -> None:
    """Forward ACKNOWLEDGE to the agent, completing the task if the update was terminal."""
    uuid, task_id = call.uuid, call.task_id.value
    if len(uuid) != UUID_BYTES:
        error = InvalidValue("uuid", uuid.hex(), "must be 16 bytes")
        c.refuse_call(framework, sched.Call.ACKNOWLEDGE, error, now)
        return
    agent = c.agents.get(call.agent_id.value)
    if agent is None or (link := agent.link) is None:
        # The agent retries the update after it reconnects.
        c.drop("acknowledge-agent-away", agent=call.agent_id.value, task=task_id)
        return
    task = framework.tasks.get(task_id)
    if task is None:
        # The task may be unknown here, but its ID must still be valid.
        try:
            check_id("task_id", task_id)
        except InvalidValue as error:
            c.refuse_call(framework, sched.Call.ACKNOWLEDGE, error, now)
            return
    elif task.update_state in TERMINAL and task.update_uuid == uuid:
        _remember_terminal_ack(c.agents[task.agent_id], task)
        c.complete(framework, task, now)
    c.encoded.encoded_to_agent(
        link, encoded_events.acknowledge(framework.framework_id, task_id, uuid)
    )


def _remember_terminal_ack(agent: Agent, task: Task) -> None:
    """Remember the task's last update, and forget those that the agent cannot retry any more."""
    ended = agent.terminal_acks
    ended.pop(task.update_uuid, None)
    ended[task.update_uuid] = task.framework_id, task.task_id, agent.round_trips
    confirmed = agent.round_trips - CONFIRMING_PINGS
    while ended[oldest := next(iter(ended))][2] <= confirmed or len(ended) > MAX_TERMINAL_ACKS:
        del ended[oldest]


def _send_ack(c: Cluster, agent: Agent, framework_id: str, task_id: str, uuid: bytes) -> None:
    """Tell the agent that its update was acknowledged."""
    if agent.link is not None:
        event = encoded_events.acknowledge(framework_id, task_id, uuid)
        c.encoded.encoded_to_agent(agent.link, event)


def kill(c: Cluster, framework: Framework, call: sched.Call.Kill, now: Now) -> None:
    """Handle KILL. For an unknown task, reply as if it had been reconciled."""
    task_id = call.task_id.value
    task = framework.tasks.get(task_id)
    policy = call.kill_policy if call.HasField("kill_policy") else None
    try:
        if policy is not None:
            check_kill_policy(policy)
    except InvalidValue as invalid:
        c.refuse_call(framework, sched.Call.KILL, invalid, now)
        return
    if task is None:
        if earmarks.withdraw(c, framework, task_id, now):
            return
        agent_id = call.agent_id.value
        if reconcile.may_reregister(c, framework, agent_id, now):
            _remember_kill(framework, task_id, policy)
        reconcile.reconcile_task(c, framework, task_id, agent_id, now)
        return
    if call.agent_id.value and call.agent_id.value != task.agent_id:
        error = InvalidValue(
            "agent_id", call.agent_id.value, f"task {task_id!r} is on another agent"
        )
        c.refuse_call(framework, sched.Call.KILL, error, now)
        return
    if is_terminal(task.state):
        return
    preemption.mark_if_revoked(c, task)
    loans.recall(c, task, now)
    send_kill(c, task, policy)


def _remember_kill(framework: Framework, task_id: str, policy: pb.KillPolicy | None) -> None:
    """Remember to kill a task if a re-registering agent reports it."""
    if len(framework.early_kills) < MAX_EARLY_KILLS:
        framework.early_kills[task_id] = copy_policy(policy)
