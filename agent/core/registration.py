"""Registration with the master, and the reconciliation that follows it."""

from __future__ import annotations

import copy
import math
from collections.abc import Iterator
from typing import Final

from agent.core.resources import devices
from agent.core.state.agent_state import AgentState
from agent.core.state.effects import Stop, TaskKey
from agent.core.state.records import role_of, task_message
from mesos_py.base.clock import Now
from mesos_py.base.ids import check_id
from mesos_py.errors import InvalidValue
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

CAPABILITIES: Final = (
    pb.AgentInfo.Capability.RESERVATION_REFINEMENT,
    pb.AgentInfo.Capability.AGENT_OPERATION_FEEDBACK,
    pb.AgentInfo.Capability.AGENT_DRAINING,
    # Signals support for persistent volumes.
    pb.AgentInfo.Capability.RESIZE_VOLUME,
)


def register_call(s: AgentState, version: str, protocol_version: int) -> agent_pb2.Call:
    """Build a REGISTER call with all the state that a newly elected master needs."""
    s.devices.reported = devices.report(s)
    register = agent_pb2.Call.Register(
        agent_info=s.info,
        tasks=[
            task_message(task, s.agent_id, s.updates.head(key)) for key, task in s.tasks.items()
        ],
        executors=[each.info for each in s.executors.values() if each.info is not None],
        frameworks=[
            s.frameworks[framework_id].info
            for framework_id in sorted(s.used_frameworks())
            if framework_id in s.frameworks
        ],
        owners=_other_owners(s),
        version=version,
        protocol_version=protocol_version,
        epoch=s.epoch,
        position=s.position,
        origin=s.settings.origin,
        moved=s.moved,
        capabilities=[pb.AgentInfo.Capability(type=each) for each in CAPABILITIES],
        draining=s.drain is not None,
        reserved=s.reserved.to_proto(),
        operations=s.operations,
        not_done=s.operations.dropped(),
        devices=s.devices.reported,
        slows_lenders=True,
        can_signal=True,
        can_extend=True,
        can_hold_devices=True,
    )
    register.tasks.extend(_absent_tasks(s))
    if s.archive is not None:
        register.has_history = s.archive.existed or bool(s.agent_id)
    for each in s.executors.values():
        if each.launched is not None:
            item = register.executor_launches.add(
                launched_time=each.launched.wall_s, role=each.role
            )
            item.framework_id.value, item.executor_id.value = each.key
    return agent_pb2.Call(type=agent_pb2.Call.REGISTER, register=register)


def _absent_tasks(s: AgentState) -> Iterator[pb.Task]:
    """Yield untracked tasks, such as rejected ones, that still have a pending terminal update.

    REGISTER must list these tasks. Otherwise, the master would report TASK_GONE and then forward
    the pending update as a second terminal state.
    """
    for key in (each for each in s.updates if each not in s.tasks):
        head, last = s.updates.head(key), s.updates.terminal(key)
        if head is None or last is None or not _has_valid_ids(key):
            continue
        message = pb.Task(
            task_id=last.task_id,
            framework_id=pb.FrameworkID(value=key[0]),
            agent_id=s.info.id,
            state=last.state,
            statuses=[last],
            status_update_state=head.state,
            status_update_uuid=head.uuid,
        )
        message.statuses[0].ClearField("data")
        if (framework := s.frameworks.get(key[0])) is not None:
            message.allocation_role = role_of(pb.TaskInfo(), framework)
        yield message


def _has_valid_ids(key: TaskKey) -> bool:
    """Return whether the master accepts a registration that lists the task."""
    try:
        check_id("framework_id", key[0])
        check_id("task_id", key[1])
    except InvalidValue:
        return False
    return True


def _other_owners(s: AgentState) -> list[agent_pb2.Call.Owner]:
    """List the containers whose user or principal differs from their framework's current one."""
    executors = {task.executor.key: task.executor for task in s.tasks.values()} | s.executors
    found = []
    for (framework_id, executor_id), executor in executors.items():
        owner, current = executor.framework.owner, s.frameworks.get(framework_id)
        if owner is not None and (current is None or owner != current.owner):
            item = agent_pb2.Call.Owner(user=owner.user, principal=owner.principal)
            item.framework_id.value, item.executor_id.value = framework_id, executor_id
            found.append(item)
    return found


def on_event(s: AgentState, event: agent_pb2.Event, now: Now) -> bool:
    """Handle an event about the registration. Return False for any other event."""
    if event.type == agent_pb2.Event.REGISTERED:
        registered(s, event.registered, now)
    elif event.type == agent_pb2.Event.RECONCILE:
        reconcile(s, event.reconcile, now)
    elif event.type == agent_pb2.Event.REPEAT_UPDATES:
        s.updates.resend_framework(event.repeat_updates.framework_id.value, now)
        s.operations.resend_framework(event.repeat_updates.framework_id.value, now)
    elif event.type == agent_pb2.Event.REGISTRY_POSITION:
        s.position = copy.deepcopy(event.position)
        s.checkpoint_agent()
    else:
        return False
    return True


def registered(s: AgentState, event: agent_pb2.Event.Registered, now: Now) -> None:
    agent_id = event.agent_id.value
    if s.agent_id and s.agent_id != agent_id:
        # Sandboxes and tasks are stored under the id, so it must never change.
        text = f"the master registered agent {s.agent_id} as {agent_id or 'an empty id'}"
        s.effects.append(Stop(text, requested=False))
        return
    s.info.id.value = agent_id
    if event.HasField("position"):
        s.position = copy.deepcopy(event.position)
    s.checkpoint_agent()
    s.registered, s.moved = True, False
    # The master now has the agent's actual resources.
    s.blocked_volumes.clear()
    s.master = event.master_info
    has_limit = event.HasField("max_kill_grace_seconds")
    s.max_grace_s = event.max_kill_grace_seconds if has_limit else math.inf
    s.updates.resume(now)
    s.operations.resume(now)


def observe_epoch(s: AgentState, epoch: int) -> None:
    """Checkpoint a newer leader epoch, so that stale leaders are rejected after a restart too."""
    if epoch <= s.epoch:
        return
    s.epoch = epoch
    if s.agent_id:
        s.checkpoint_agent()


def disconnected(s: AgentState) -> None:
    s.registered = False
    s.updates.pause()
    s.operations.pause()


def reconcile(s: AgentState, event: agent_pb2.Event.Reconcile, now: Now) -> None:
    """Send a terminal update for each task that the master expects but the agent never got."""
    for expected in event.tasks:
        key = (expected.framework_id.value, expected.task_id.value)
        if key in s.tasks or key in s.updates:
            continue
        reason = pb.TaskStatus.REASON_RECONCILIATION
        s.report_absent_task(
            key, expected.partition_aware, now, reason, "Task unknown to the agent"
        )
