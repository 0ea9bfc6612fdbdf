"""Command tasks, which the agent runs directly without an executor process.

For Mesos compatibility, updates that an executor would send still use SOURCE_EXECUTOR.
"""

from __future__ import annotations

from agent.core.state.agent_state import AgentState
from agent.core.state.effects import SignalContainer
from agent.core.state.records import Executor, Exit, Task
from agent.core.tasks import completion_deadline, loans, time_limits
from agent.core.tasks.time_limits import Limit
from mesos_py.base.clock import Now
from mesos_py.base.human_units import format_duration
from mesos_py.model.stopping import DEFAULT_GRACE_S, DEFAULT_KILL_MODE, NOTICE_SIGNALS, SIGNALS
from mesos_py.model.task_states import may_follow
from mesos_py.model.task_units import unit_labels
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import types_pb2 as pb

AGENT = pb.TaskStatus.SOURCE_AGENT


def started(s: AgentState, executor: Executor, now: Now) -> None:
    """Start a task's time limits, and report TASK_RUNNING unless the task is still setting up."""
    for task in list(executor.tasks.values()):
        loans.compensate(s, task)
        if not task.is_setting_up:
            s.report(task, pb.TASK_RUNNING, now)
        if executor.killed:
            _report_killing(s, task, now)
        time_limits.watch(s, task, -loans.extension_s(task), now)


def main_ended(s: AgentState, task: Task, now: Now) -> None:
    """Stop the checks when the main command exits, and report a service as TASK_KILLING.

    The task itself ends only after its sidecars have stopped.
    """
    s.stop_checks(task)
    if task.state == pb.TASK_RUNNING and unit_labels(task.info.labels).service:
        _report_killing(s, task, now)


def kill(s: AgentState, task: Task, policy: pb.KillPolicy | None, now: Now) -> None:
    """Send the task its stop signal, then SIGKILL after the grace period."""
    executor = task.executor
    if policy is not None and policy.HasField("stop") and not executor.terminating:
        task.kill = pb.KillPolicy(stop=policy.stop)
        s.journal.task(task)
    grace_s = s.settings.kill_grace_s
    if policy is not None and policy.HasField("grace_period"):
        grace_s = policy.grace_period.nanoseconds / 1e9
    else:
        grace_s = _task_grace_s(task, grace_s)
    _terminate(s, executor, grace_s, now)


def shut_down(s: AgentState, executor: Executor, now: Now) -> None:
    """Kill the task for an agent or framework shutdown, with the shutdown grace period."""
    _terminate(s, executor, shutdown_grace_s(s, executor), now)


def shutdown_grace_s(s: AgentState, executor: Executor) -> float:
    grace_s = s.settings.executor_shutdown_grace_s
    for task in executor.tasks.values():
        grace_s = _task_grace_s(task, grace_s)
    return grace_s


def _terminate(s: AgentState, executor: Executor, grace_s: float, now: Now) -> None:
    if not executor.terminating:
        for task in executor.tasks.values():
            _use_preemption_signal(s, task)
    first = not executor.killed
    executor.killed = True
    if first and executor.pid is not None and executor.cause is None:
        for task in list(executor.tasks.values()):
            _report_killing(s, task, now)
    s.terminate(executor, grace_s, now)


def _use_preemption_signal(s: AgentState, task: Task) -> None:
    """Use the task's `preemption_signal` as its stop signal in a preemption, drain or shutdown."""
    name, cause = (task.kill or task.info.kill_policy).stop.preemption_signal, task.kill_cause
    is_preempted = cause is not None and cause.reason == pb.TaskStatus.REASON_CONTAINER_PREEMPTED
    if name and (is_preempted or s.drain is not None or s.stop is not None):
        # Checkpoint the choice, so that a restarted agent continues to use the same signal.
        task.kill = pb.KillPolicy(stop=pb.KillPolicy.Stop(signal=name))
        s.journal.task(task)


def _task_grace_s(task: Task, default_s: float) -> float:
    if task.info.kill_policy.HasField("grace_period"):
        return task.info.kill_policy.grace_period.nanoseconds / 1e9
    return default_s


def _report_killing(s: AgentState, task: Task, now: Now) -> None:
    if task.executor.framework.reports_killing and may_follow(task.state, pb.TASK_KILLING):
        s.report(task, pb.TASK_KILLING, now)


def send_signal(s: AgentState, event: agent_pb2.Event.SignalTask) -> None:
    """Send the signal in the master's SIGNAL_TASK event to a running command task."""
    framework_id, task_id = event.framework_id.value, event.task_id.value
    task = s.tasks.get((framework_id, task_id))
    if task is None or task.executor.custom or task_id not in task.executor.tasks:
        s.drop("signal for a task that is not running", framework=framework_id, task=task_id)
    elif event.signal not in SIGNALS:
        s.drop("unknown signal", signal=event.signal)
    else:
        is_notice = event.signal in NOTICE_SIGNALS
        s.effects.append(SignalContainer(task.executor.container_id, event.signal, is_notice))


def on_deadline(s: AgentState, executor: Executor, now: Now) -> None:
    """Act on the time limit that the task has reached, and wait for the next one."""
    for task in list(executor.tasks.values()):
        match time_limits.reached(task):
            case Limit.NOTICE:
                time_limits.notify(s, task)
            case Limit.STOP:
                executor.cause = completion_deadline.stop_cause(task.info)
                _report_killing(s, task, now)
                grace_s = _task_grace_s(task, s.settings.kill_grace_s)
                s.terminate(executor, min(grace_s, time_limits.max_grace_s(task)), now)
            case Limit.KILL:
                _kill_overdue(s, task, now)
                continue
        time_limits.watch(s, task, task.next_limit_s, now)


def _kill_overdue(s: AgentState, task: Task, now: Now) -> None:
    executor = task.executor
    if not executor.killed:
        executor.cause = executor.cause or completion_deadline.cause(task.info)
    # As in Mesos, let a task that is already being killed finish its grace period. A task with
    # `stop.after` is killed regardless, because its `max_completion_time` already allows for a
    # grace period.
    if not executor.killed or task.info.kill_policy.stop.HasField("after"):
        s.terminate(executor, 0.0, now)


def stop_options(executor: Executor | None) -> tuple[str, float]:
    """Return the kill mode and the grace period of a container that is stopping."""
    if executor is None or not executor.tasks:
        return DEFAULT_KILL_MODE, DEFAULT_GRACE_S
    task = next(iter(executor.tasks.values()))
    grace_s = _task_grace_s(task, DEFAULT_GRACE_S)
    if executor.deadline_s is not None and executor.stopping_since_s is not None:
        grace_s = executor.deadline_s - executor.stopping_since_s
    return task.info.kill_policy.stop.mode or DEFAULT_KILL_MODE, grace_s


def _describe_stop(task: Task, now: Now) -> str:
    """Return a suffix for the final status: who got the signal, and whether SIGKILL followed.

    Only tasks that set `kill_policy.stop` get the suffix.
    """
    executor, since_s = task.executor, task.executor.stopping_since_s
    text = f"; {executor.signalled}" if executor.signalled else ""
    if since_s is None or not executor.forced or task.stop_signal is None:
        return text
    return f"{text}; its grace period ran out after {format_duration(now.monotonic_s - since_s)}"


def failed(
    s: AgentState, executor: Executor, message: str, now: Now, exit: Exit | None = None
) -> None:
    """Send the terminal update for a task whose process could not be started."""
    for task in list(executor.tasks.values()):
        if executor.killed:
            reason = pb.TaskStatus.REASON_TASK_KILLED_DURING_LAUNCH
            text = "Killed before it was started"
            s.report(task, pb.TASK_KILLED, now, source=AGENT, reason=reason, message=text)
        elif executor.cause is not None and executor.cause.limitation is not None:
            s.report_cause(task, executor.cause, now)  # The task's download filled the disk.
        else:
            reason = pb.TaskStatus.REASON_CONTAINER_LAUNCH_FAILED
            s.report(
                task, pb.TASK_FAILED, now, source=AGENT, reason=reason, message=message, exit=exit
            )


def ended(s: AgentState, executor: Executor, exit: Exit, now: Now) -> None:
    """Send the terminal update for a task whose processes have all exited."""
    for task in list(executor.tasks.values()):
        # Let a successful exit override the time limit. If the agent stalls, the timer can fire
        # before the agent notices that the task has already exited.
        in_time = exit.status == 0 and executor.cause == completion_deadline.cause(task.info)
        if executor.cause is not None and not (in_time or exit.is_complete):
            message = executor.cause.message + _describe_stop(task, now)
            message += f". {exit.failure}" if exit.failure else ""
            s.report_cause(task, executor.cause._replace(message=message), now, exit)
            continue
        if executor.killed and not exit.is_complete:
            state = pb.TASK_KILLED
        else:
            state = pb.TASK_FINISHED if exit.status == 0 else pb.TASK_FAILED
        message = (exit.failure or exit.text("Command")) + _describe_stop(task, now)
        if task.unhealthy:
            message = f"{task.unhealthy}; {message}"
        if executor.last_limitation and state == pb.TASK_FAILED:
            message += f". Before that: {executor.last_limitation}"
        if executor.sidecar_exits:
            message += f"; {executor.sidecar_exits}"
        s.report(task, state, now, message=message, exit=exit)
