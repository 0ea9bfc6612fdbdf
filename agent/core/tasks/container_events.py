"""Handlers for container starts, launch failures, limitations and exits."""

from __future__ import annotations

from agent.core.state.agent_state import AgentState
from agent.core.state.effects import Signal
from agent.core.state.records import Cause, Exit, Progress, Reason
from agent.core.tasks import check_schedule, command_tasks, executors, gpu_failures, launch_waits
from agent.core.tasks.environment import shutdown_grace_s
from mesos_py.base.clock import Now
from mesos_py.base.consumption import UNMEASURED
from mesos_py.errors import shortened
from mesos_py.v1 import types_pb2 as pb


def set_addresses(s: AgentState, container_id: str, addresses: tuple[str, ...]) -> None:
    executor = s.containers.get(container_id)
    if executor is None:
        s.drop("unknown container has addresses", container=container_id)
        return
    executor.addresses = addresses
    for task in executor.tasks.values():
        task.status_template = None


def set_image_digest(s: AgentState, container_id: str, digest: str) -> None:
    """Add the image's digest to all further updates of the container's tasks."""
    executor = s.containers.get(container_id)
    if executor is None or not digest:
        return
    executor.image_digest = digest
    for task in executor.tasks.values():
        task.status_template = None
        if task.status is not None:
            # Checkpoint the digest in the last status, so that recovery finds it even if the agent
            # dies before TASK_RUNNING.
            task.status.container_status.image_digest = digest
            s.journal.task(task)


def venv_built(s: AgentState, container_id: str, versions: pb.VenvVersions, now: Now) -> None:
    """Report what is installed in a task's environment, now and in all further updates."""
    executor = s.containers[container_id]
    for task in list(executor.tasks.values()):
        task.venv_versions, task.status_template = versions, None
        # Otherwise, the task's next update is about to follow.
        if not executor.terminating:
            s.report(task, task.state, now)


def started(s: AgentState, container_id: str, pid: int, start_ticks: int, now: Now) -> None:
    executor = s.containers.get(container_id)
    if executor is None:
        s.drop("unknown container started", container=container_id)
        return
    executor.pid, executor.start_ticks = pid, start_ticks
    s.journal.container(executor)
    if executor.custom:
        executors.started(s, executor, now)
    else:
        command_tasks.started(s, executor, now)
        for task in executor.tasks.values():
            if not task.is_setting_up:
                check_schedule.start(s, task, now)


def progressed(s: AgentState, container_id: str, progress: Progress, now: Now) -> None:
    """Handle a progress report on set-up steps and sidecars. Reports may repeat after recovery."""
    executor = s.containers.get(container_id)
    if executor is None:
        s.drop("unknown container progressed", container=container_id)
        return
    executor.sidecar_exits = shortened(progress.sidecar_exits, launch_waits.MAX_REASON_CHARS)
    launch_waits.set_reason(s, container_id, progress.wait_reason, now)
    for task in list(executor.tasks.values()):
        executor.is_sidecar_down = (
            bool(progress.sidecar_exits)
            and progress.has_main_started
            and not progress.has_main_ended
            and progress.running_sidecars < len(task.info.sidecars)
        )
        if progress.has_main_started and task.is_setting_up and not executor.terminating:
            s.report(task, pb.TASK_RUNNING, now)
            check_schedule.start(s, task, now)
        if progress.has_main_ended:
            command_tasks.main_ended(s, task, now)
        elif executor.is_sidecar_down and not (task.status and task.status.sidecar_down):
            # Report at once, or the instance could count as stable in the meantime. The return of
            # the sidecar is reported by the timer, which limits the rate of these updates too.
            launch_waits.on_timer(s, executor, now, is_urgent=True)


def failed(
    s: AgentState, container_id: str, message: str, now: Now, exit: Exit | None = None
) -> None:
    executor = s.containers.get(container_id)
    if executor is None:
        s.drop("unknown container failed to start", container=container_id)
        return
    if executor.custom:
        executors.failed(s, executor, message, now)
    else:
        command_tasks.failed(s, executor, message, now, exit)
    s.counters.launches_failed += 1
    s.forget(executor, now)
    emit_stop_if_idle(s)


def ended(s: AgentState, container_id: str, exit: Exit, now: Now) -> None:
    """Handle the exit of a container's last process. Only now can its resources be freed."""
    executor = s.containers.get(container_id)
    if executor is None:
        s.drop("unknown container ended", container=container_id)
        return
    if executor.custom:
        # The tasks of an executor share its container, so none has a usage of its own.
        executors.ended(s, executor, exit._replace(used=UNMEASURED), now)
    else:
        if executor.devices:
            gpu_failures.on_end(s, executor, exit, now)
        exit = exit._replace(used=exit.used.at_least(executor.used), gpu_use=executor.gpu_use)
        command_tasks.ended(s, executor, exit, now)
    s.forget(executor, now)
    emit_stop_if_idle(s)


def kill_requested(s: AgentState, container_id: str, signal: Signal, now: Now) -> None:
    """Kill a container for an operator: immediately for KILL, with a grace period for TERM.

    Its tasks are not marked as killed, so their final state follows from the exit status.
    """
    executor = s.containers.get(container_id)
    if executor is None:
        s.drop("unknown container is unwanted", container=container_id)
        return
    grace_s = 0.0
    if signal is Signal.TERM and executor.info is not None:
        grace_s = shutdown_grace_s(s, executor.info)
    elif signal is Signal.TERM:
        grace_s = command_tasks.shutdown_grace_s(s, executor)
    s.timers.cancel(("registration", container_id))
    s.terminate(executor, grace_s, now)


def over_limit(
    s: AgentState,
    container_id: str,
    reason: Reason,
    message: str,
    limitation: pb.TaskResourceLimitation,
    now: Now,
) -> None:
    """Kill a container that exceeded a resource limit, failing its tasks."""
    executor = s.containers.get(container_id)
    if executor is None or executor.killed or executor.cause is not None:
        s.drop("limit of a container that ends anyway", container=container_id)
        return
    executor.cause = Cause(pb.TASK_FAILED, reason, message, limitation=limitation)
    s.terminate(executor, 0.0, now)


def report_limitation(
    s: AgentState,
    container_id: str,
    reason: Reason,
    message: str,
    limitation: pb.TaskResourceLimitation,
    now: Now,
) -> None:
    """Report a non-fatal limitation to the container's tasks in a TASK_RUNNING update."""
    executor = s.containers.get(container_id)
    if executor is None:
        s.drop("limit of an unknown container", container=container_id)
        return
    executor.last_limitation = message
    for task in list(executor.tasks.values()):
        if task.state == pb.TASK_RUNNING:
            s.report(
                task,
                pb.TASK_RUNNING,
                now,
                source=pb.TaskStatus.SOURCE_AGENT,
                reason=reason,
                message=message,
                limitation=limitation,
            )


def emit_stop_if_idle(s: AgentState) -> None:
    """Emit the pending stop effect if the last container has exited."""
    if s.stop is not None and not s.stopped and not s.containers:
        s.stopped = True
        s.effects.append(s.stop)
