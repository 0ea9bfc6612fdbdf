"""Lifecycle of executor processes, which subscribe to the agent and run tasks for it."""

from __future__ import annotations

import enum
import math
from collections.abc import Iterable

from agent.core.state.agent_state import AgentState
from agent.core.state.effects import (
    ExecutorKey,
    LinkVolumes,
    LookUpImage,
    SendExecutor,
    UpdateContainer,
)
from agent.core.state.records import Cause, Executor, Exit, Task
from agent.core.state.volume_mounts import mounts_in, without_volumes
from agent.core.tasks import check_schedule, completion_deadline, templates
from agent.core.tasks.environment import shutdown_grace_s
from mesos_py.base.clock import Now
from mesos_py.errors import InvalidValue
from mesos_py.model import image_lookups, successors
from mesos_py.model.stopping import grace_of
from mesos_py.model.task_states import TERMINAL, is_terminal
from mesos_py.model.templates import EXECUTOR_ID as TEMPLATES_EXECUTOR_ID
from mesos_py.v1 import agent_pb2, executor_pb2
from mesos_py.v1 import types_pb2 as pb

Event = executor_pb2.Event

# States that executors may report. STAGING, UNREACHABLE and UNKNOWN are not among them.
REPORTABLE = TERMINAL | {pb.TASK_STARTING, pb.TASK_RUNNING, pb.TASK_KILLING}
_NO_GRACE = pb.KillPolicy(grace_period=pb.DurationInfo(nanoseconds=0))


class SubscriptionStatus(enum.Enum):
    """Subscription status of a calling executor. The values are Mesos error messages."""

    SUBSCRIBED = ""
    # It has not subscribed since this agent was started.
    NOT_SUBSCRIBED = "Executor is not subscribed"
    UNKNOWN = "Executor cannot be found"
    NO_FRAMEWORK = "Framework cannot be found"


def subscription_status(s: AgentState, key: ExecutorKey) -> SubscriptionStatus:
    """Return an executor's subscription status. Command tasks count as UNKNOWN."""
    executor = s.executors.get(key)
    if executor is not None and executor.custom:
        return (
            SubscriptionStatus.SUBSCRIBED
            if executor.subscribed_this_run
            else SubscriptionStatus.NOT_SUBSCRIBED
        )
    known = executor is not None or key[0] in s.frameworks
    return SubscriptionStatus.UNKNOWN if known else SubscriptionStatus.NO_FRAMEWORK


def subscribe(
    s: AgentState, key: ExecutorKey, call: executor_pb2.Call.Subscribe, now: Now
) -> str | None:
    """Handle a first or repeated SUBSCRIBE. Return the rejection reason, if any."""
    executor = s.executors.get(key)
    if executor is None or executor.info is None:
        return f"no executor {key[1]!r} of framework {key[0]!r} is expected here"
    executor.connected = executor.subscribed_this_run = True
    if not executor.subscribed:
        executor.subscribed = True
        s.journal.container(executor)
    s.timers.cancel(("registration", executor.container_id))
    subscribed = Event.Subscribed(
        executor_info=executor.info,
        framework_info=executor.framework.info,
        agent_info=s.info,
        container_id=pb.ContainerID(value=executor.container_id),
    )
    _send(s, executor, Event(type=Event.SUBSCRIBED, subscribed=subscribed))
    ending = executor.terminating
    for repeated in call.unacknowledged_updates:
        refusal = update(s, key, repeated.status, now)
        if refusal is not None:
            s.drop("unacceptable update came again", framework=key[0], refusal=refusal)
    if ending:
        _send(s, executor, Event(type=Event.SHUTDOWN))
    if executor.terminating:
        return None
    held = {task.task_id.value for task in call.unacknowledged_tasks}
    missing = [
        task
        for task in executor.tasks.values()
        # If the executor does not know a delivered task, its LAUNCH was lost.
        if not task.delivered or (task.status is None and task.key[1] not in held)
    ]
    deliver(s, executor, missing, now)
    for task in executor.tasks.values():
        if task.kill is not None:
            _send_kill(s, task, task.kill)
        elif task.cause is not None:
            _send_kill(s, task, _NO_GRACE)
    _shut_down_if_idle(s, executor, now)
    return None


def started(s: AgentState, executor: Executor, now: Now) -> None:
    """Start the registration timeout now that the process exists, so fetching does not count."""
    if not executor.subscribed and not executor.terminating:
        at_s = now.monotonic_s + s.settings.executor_registration_timeout_s
        s.timers.set(("registration", executor.container_id), at_s)


def deliver(s: AgentState, executor: Executor, tasks: list[Task], now: Now) -> None:
    """Send tasks to the executor in order, with each task group in one event."""
    if not tasks:
        return
    s.effects.append(_limits(executor))
    for batch in _by_group(tasks):
        for task in batch:
            task.delivered = True
            s.journal.task(task)
        _send_launch(s, executor, batch)
        for task in batch:
            completion_deadline.watch(s, task, now.monotonic_s, now)


def _send_launch(s: AgentState, executor: Executor, batch: list[Task]) -> None:
    event = _launch(batch)
    # The default executor creates the links itself, because it knows each task's user.
    holders = [] if executor.default else batch
    uses = [use for task in holders for use in mounts_in(task.info.resources)]
    if uses:
        keys = tuple(task.key for task in batch)
        s.effects.append(LinkVolumes(executor.key, event, keys, executor.sandbox, uses))
    else:
        _send(s, executor, event)


def take_back(s: AgentState, key: ExecutorKey, task_id: str) -> Task | None:
    """Release the resources of a task that never reached its executor.

    Returns the task, or None if the task is no longer active.
    """
    executor = s.executors.get(key)
    task = executor.tasks.get(task_id) if executor is not None else None
    if executor is None or task is None:
        return None
    executor.resources = executor.resources - task.resources
    s.effects.append(_limits(executor))
    return task


def delivery_failed(s: AgentState, key: ExecutorKey, task_id: str, why: str, now: Now) -> None:
    """Fail a task that was not sent to its executor because its volumes could not be linked."""
    if (task := take_back(s, key, task_id)) is None:
        return
    reason = pb.TaskStatus.REASON_CONTAINER_UPDATE_FAILED
    source = pb.TaskStatus.SOURCE_AGENT
    s.report(task, pb.TASK_FAILED, now, source=source, reason=reason, message=why)


def _limits(executor: Executor) -> UpdateContainer:
    return UpdateContainer(executor.container_id, without_volumes(executor.resources))


def _by_group(tasks: list[Task]) -> Iterable[list[Task]]:
    """Partition tasks by launch event. Group members may not be adjacent after a restart."""
    found: dict[str, list[Task]] = {}
    for task in tasks:
        # Group ids never contain a slash.
        found.setdefault(task.group or f"/{task.key[1]}", []).append(task)
    return found.values()


def _launch(batch: list[Task]) -> executor_pb2.Event:
    if not batch[0].group:
        return Event(type=Event.LAUNCH, launch=Event.Launch(task=batch[0].info))
    group = pb.TaskGroupInfo(tasks=[task.info for task in batch])
    return Event(type=Event.LAUNCH_GROUP, launch_group=Event.LaunchGroup(task_group=group))


def update(s: AgentState, key: ExecutorKey, status: pb.TaskStatus, now: Now) -> str | None:
    """Queue and acknowledge an executor's status update. Return the rejection reason, if any."""
    executor = s.executors.get(key)
    if executor is None or executor.info is None:
        return f"executor {key[1]!r} has ended"
    problem = _validate_status(status)
    if problem is not None:
        s.counters.updates_refused += 1
        return f"update of task {status.task_id.value!r}: {problem}"
    task_key = (key[0], status.task_id.value)
    task = executor.tasks.get(task_key[1])
    # Build this first, because handling the status may clear its uuid.
    acknowledged = Event.Acknowledged(task_id=status.task_id, uuid=status.uuid)
    if s.updates.has(task_key, status.uuid):
        s.drop("update came twice", framework=key[0], task=task_key[1])
    elif task is None:
        s.counters.updates_refused += 1
        reason = "update after the end" if task_key in s.tasks else "update of an unknown task"
        s.drop(reason, framework=key[0], task=task_key[1], executor=key[1])
    else:
        _apply_status(s, task, status, now)
    _send(s, executor, Event(type=Event.ACKNOWLEDGED, acknowledged=acknowledged))
    _shut_down_if_idle(s, executor, now)
    return None


def _shut_down_if_idle(s: AgentState, executor: Executor, now: Now) -> None:
    """Shut down the default executor after its last task.

    The agent decides this, so that the exit cannot race with the delivery of a new group.
    """
    if executor.default and not executor.tasks:
        shut_down(s, executor, now)


def _validate_status(status: pb.TaskStatus) -> str | None:
    if len(status.uuid) != 16:
        return f"its uuid has {len(status.uuid)} bytes, not 16"
    if status.HasField("source") and status.source != pb.TaskStatus.SOURCE_EXECUTOR:
        return "its source must be SOURCE_EXECUTOR"
    if status.state not in REPORTABLE:
        known = status.state in pb.TaskState.values()
        name = pb.TaskState.Name(status.state) if known else str(status.state)
        return f"an executor may not report {name}"
    return None


def _apply_status(s: AgentState, task: Task, status: pb.TaskStatus, now: Now) -> None:
    executor = task.executor
    status.source = pb.TaskStatus.SOURCE_EXECUTOR
    status.agent_id.CopyFrom(s.info.id)
    status.executor_id.value = executor.key[1]
    if not status.HasField("timestamp"):
        status.timestamp = now.wall_s
    executor.fill(status.container_status, task.info, s.info.ip, networks=s.has_networks)
    task.delivered = True
    if task.cause is not None and status.state in (pb.TASK_KILLED, pb.TASK_FAILED):
        status.state = task.cause.state
        status.reason, status.message = task.cause.reason, task.cause.message
    task.fill(status)
    if task.unhealthy and status.state == pb.TASK_KILLED:
        status.message = "; ".join(filter(None, (task.unhealthy, status.message)))
    runs_now = status.state == pb.TASK_RUNNING and task.state != pb.TASK_RUNNING
    if is_terminal(status.state):
        executor.resources = executor.resources - task.resources
        s.effects.append(_limits(executor))
    s.apply_status(task, status, now)
    if runs_now:
        check_schedule.start(s, task, now)
    elif status.state == pb.TASK_KILLING:
        s.stop_checks(task)
    elif executor.default and status.state in (pb.TASK_FAILED, pb.TASK_KILLED):
        # The rest of the group will be killed, so their checks must not fail them as well.
        for other in _group_of(task):
            s.stop_checks(other)
            other.ends_with_group = True
            s.journal.task(other)


def kill(s: AgentState, task: Task, policy: pb.KillPolicy | None, now: Now) -> None:
    """Forward a kill to the executor. An undelivered task and its group are killed directly."""
    executor = task.executor
    if task.key[1] not in executor.tasks:
        return  # already killed with its group
    if not task.delivered:
        for each in _group_of(task):
            executor.resources = executor.resources - each.resources
            s.report(
                each,
                pb.TASK_KILLED,
                now,
                source=pb.TaskStatus.SOURCE_AGENT,
                reason=pb.TaskStatus.REASON_TASK_KILLED_DURING_LAUNCH,
                message="Killed before it was given to its executor",
            )
        if not executor.tasks and (executor.default or not executor.subscribed):
            # The executor was started only for this task.
            shut_down(s, executor, now)
        return
    task.kill = policy if policy is not None else task.info.kill_policy
    s.stop_checks(task)
    s.journal.task(task)
    if executor.connected:
        _send_kill(s, task, task.kill)
    key = ("kill end", executor.container_id, task.key[1])
    if s.max_grace_s < math.inf and s.timers.at_s(key) is None:
        # Kill the executor if the task outlives the maximum grace period. The extra `kill_grace_s`
        # lets the executor kill the task itself first.
        s.timers.set(key, now.monotonic_s + s.max_grace_s + s.settings.kill_grace_s)


def _group_of(task: Task) -> list[Task]:
    if not task.group:
        return [task]
    return [each for each in task.executor.tasks.values() if each.group == task.group]


def _send_kill(s: AgentState, task: Task, policy: pb.KillPolicy) -> None:
    event = Event.Kill(task_id=task.info.task_id)
    if policy.HasField("grace_period"):
        event.kill_policy.CopyFrom(policy)
    given = policy if policy.HasField("grace_period") else task.info.kill_policy
    if given.grace_period.nanoseconds > s.max_grace_s * 1e9:
        event.kill_policy.grace_period.nanoseconds = int(s.max_grace_s * 1e9)
    _send(s, task.executor, Event(type=Event.KILL, kill=event))


def on_task_deadline(s: AgentState, executor: Executor, task_id: str, now: Now) -> None:
    """Kill a task immediately at its max_completion_time, unless it is already being killed.

    In both cases, set a deadline for the executor to end the task.
    """
    task = executor.tasks.get(task_id)
    if task is None or executor.terminating:
        return
    grace_s = s.settings.kill_grace_s
    if task.kill is not None:
        grace_s = max(grace_s, task.kill.grace_period.nanoseconds / 1e9)
    else:
        # Not checkpointed, because a restarted agent reaches the same result.
        task.cause = completion_deadline.cause(task.info)
        s.stop_checks(task)
        if executor.connected:
            _send_kill(s, task, _NO_GRACE)
    key = ("overtime end", executor.container_id, task_id)
    s.timers.set(key, now.monotonic_s + grace_s)


def on_kill_timeout(s: AgentState, executor: Executor, task_id: str, now: Now) -> None:
    """Kill an executor that failed to end a task after its `max_completion_time`."""
    _kill_for(s, executor, task_id, "after its max_completion_time", now)


def on_kill_ignored(s: AgentState, executor: Executor, task_id: str, now: Now) -> None:
    """Kill an executor that did not stop a task within --max-kill-grace of the kill request."""
    _kill_for(s, executor, task_id, "within the master's --max-kill-grace", now)


def _kill_for(s: AgentState, executor: Executor, task_id: str, when: str, now: Now) -> None:
    """Kill an executor, as the only sure way to stop one of its tasks."""
    if task_id not in executor.tasks or executor.terminating:
        return
    reason = pb.TaskStatus.REASON_EXECUTOR_TERMINATED
    executor.cause = Cause(pb.TASK_FAILED, reason, f"Executor did not end task {task_id!r} {when}")
    s.terminate(executor, 0.0, now)


def shut_down(s: AgentState, executor: Executor, now: Now) -> None:
    """Ask the executor to shut down, and kill it after the grace period."""
    if executor.info is None or executor.terminating:
        return
    s.timers.cancel(("registration", executor.container_id))
    if executor.connected:
        _send(s, executor, Event(type=Event.SHUTDOWN))
    policies = [each.info.kill_policy for each in executor.tasks.values() if executor.default]
    # The default executor honors the grace period of each task that sets `kill_policy.stop`, so add
    # the longest of those periods.
    own_s = max((grace_of(each) or 0 for each in policies if each.HasField("stop")), default=0)
    grace_s = own_s + shutdown_grace_s(s, executor.info)
    s.terminate(executor, grace_s, now, send_term=not executor.connected)


def message(s: AgentState, key: ExecutorKey, data: bytes) -> None:
    """Forward a framework message to the executor, or drop it if that is not connected."""
    if key[1] == image_lookups.EXECUTOR_ID:
        try:
            s.effects.append(LookUpImage(key[0], image_lookups.decode_lookup(data)))
        except InvalidValue:
            s.drop("invalid image lookup", framework=key[0])
        return
    executor = s.executors.get(key)
    if executor is None and key[1] == successors.EXECUTOR_ID:
        templates.on_successor(s, key[0], data)
        return
    if executor is None and key[1] == TEMPLATES_EXECUTOR_ID:
        templates.on_refresh(s, key[0], data)
        return
    if executor is None or not executor.connected:
        s.counters.messages_dropped += 1
        s.drop("message for an executor that is not there", framework=key[0], executor=key[1])
        return
    s.counters.messages += 1
    _send(s, executor, Event(type=Event.MESSAGE, message=Event.Message(data=data)))


def disconnected(s: AgentState, key: ExecutorKey, now: Now) -> None:
    """Mark the executor as disconnected and give it the registration timeout to reconnect."""
    executor = s.executors.get(key)
    if executor is None or not executor.connected:
        return
    executor.connected = False
    if not executor.terminating:
        after_s = s.settings.executor_registration_timeout_s
        s.timers.set(("registration", executor.container_id), now.monotonic_s + after_s)


def restart_timeouts(s: AgentState, now: Now) -> None:
    """Restart the registration timeouts, because the agent was unable to receive calls."""
    at_s = now.monotonic_s + s.settings.executor_registration_timeout_s
    for container_id in s.containers:
        key = ("registration", container_id)
        if s.timers.at_s(key) is not None:
            s.timers.set(key, at_s)


def on_registration_timeout(s: AgentState, executor: Executor, now: Now) -> None:
    """Kill an executor that did not register or re-register in time."""
    timeout_s = s.settings.executor_registration_timeout_s
    if executor.subscribed:
        executor.cause = Cause(
            executor.framework.lost_or(pb.TASK_GONE),
            pb.TaskStatus.REASON_EXECUTOR_REREGISTRATION_TIMEOUT,
            f"Executor did not re-register within {timeout_s:g} s",
        )
    else:
        executor.cause = Cause(
            pb.TASK_FAILED,
            pb.TaskStatus.REASON_EXECUTOR_REGISTRATION_TIMEOUT,
            f"Executor did not register within {timeout_s:g} s",
        )
    s.terminate(executor, 0.0, now)


def failed(s: AgentState, executor: Executor, why: str, now: Now) -> None:
    """Fail the tasks of an executor that could not be started, and notify the master."""
    cause = executor.cause
    if cause is None or cause.limitation is None:
        cause = Cause(pb.TASK_FAILED, pb.TaskStatus.REASON_CONTAINER_LAUNCH_FAILED, why)
    _end_tasks(s, executor, cause, now)
    exited(s, executor.key, Exit(None, why))


def ended(s: AgentState, executor: Executor, exit: Exit, now: Now) -> None:
    """Terminate the remaining tasks of an exited executor, and notify the master."""
    reason = pb.TaskStatus.REASON_EXECUTOR_TERMINATED
    cause = executor.cause or Cause(pb.TASK_FAILED, reason, exit.text("Executor"))
    _end_tasks(s, executor, cause, now)
    exited(s, executor.key, exit)


def _end_tasks(s: AgentState, executor: Executor, cause: Cause, now: Now) -> None:
    for task in list(executor.tasks.values()):
        s.report_cause(task, task.cause or cause, now)


def exited(s: AgentState, key: ExecutorKey, exit: Exit) -> None:
    """Send EXECUTOR_EXITED, so that the master releases the executor's resources."""
    report = agent_pb2.Call.ExecutorExited(
        framework_id=pb.FrameworkID(value=key[0]),
        executor_id=pb.ExecutorID(value=key[1]),
        status=-1 if exit.status is None else exit.status,
    )
    s.send(agent_pb2.Call(type=agent_pb2.Call.EXECUTOR_EXITED, executor_exited=report))


def _send(s: AgentState, executor: Executor, event: executor_pb2.Event) -> None:
    s.effects.append(SendExecutor(executor.key, event))
