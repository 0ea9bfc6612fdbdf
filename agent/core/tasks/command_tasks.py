"""Command tasks, which the agent runs directly without an executor process.

For Mesos compatibility, updates that an executor would send still use SOURCE_EXECUTOR.
"""

from __future__ import annotations

from agent.core.state.agent_state import AgentState
from agent.core.state.records import Executor, Exit, Task
from agent.core.tasks import completion_deadline
from mesos_py.base.clock import Now
from mesos_py.model.task_states import may_follow
from mesos_py.v1 import types_pb2 as pb

AGENT = pb.TaskStatus.SOURCE_AGENT


def started(s: AgentState, executor: Executor, now: Now) -> None:
    """Report TASK_RUNNING and start the max_completion_time timer."""
    for task in list(executor.tasks.values()):
        s.report(task, pb.TASK_RUNNING, now)
        if executor.killed:
            _report_killing(s, task, now)
        limit_s = completion_deadline.limit_s(task.info)
        if limit_s is not None:
            s.timers.set(("completion", executor.container_id), now.monotonic_s + limit_s)


def kill(s: AgentState, task: Task, policy: pb.KillPolicy | None, now: Now) -> None:
    """Send SIGTERM to the task's processes, then SIGKILL after the grace period."""
    executor = task.executor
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
    first = not executor.killed
    executor.killed = True
    if first and executor.pid is not None and executor.cause is None:
        for task in list(executor.tasks.values()):
            _report_killing(s, task, now)
    s.terminate(executor, grace_s, now)


def _task_grace_s(task: Task, default_s: float) -> float:
    if task.info.kill_policy.HasField("grace_period"):
        return task.info.kill_policy.grace_period.nanoseconds / 1e9
    return default_s


def _report_killing(s: AgentState, task: Task, now: Now) -> None:
    if task.executor.framework.reports_killing and may_follow(task.state, pb.TASK_KILLING):
        s.report(task, pb.TASK_KILLING, now)


def on_deadline(s: AgentState, executor: Executor, now: Now) -> None:
    """Kill a task immediately at its max_completion_time, unless it is already being killed."""
    if executor.killed:
        return
    for task in executor.tasks.values():
        executor.cause = completion_deadline.cause(task.info)
    s.terminate(executor, 0.0, now)


def failed(s: AgentState, executor: Executor, message: str, now: Now) -> None:
    """Send the terminal update for a task whose process could not be started."""
    for task in list(executor.tasks.values()):
        if executor.killed:
            reason = pb.TaskStatus.REASON_TASK_KILLED_DURING_LAUNCH
            text = "Killed before it was started"
            s.report(task, pb.TASK_KILLED, now, source=AGENT, reason=reason, message=text)
        else:
            reason = pb.TaskStatus.REASON_CONTAINER_LAUNCH_FAILED
            s.report(task, pb.TASK_FAILED, now, source=AGENT, reason=reason, message=message)


def ended(s: AgentState, executor: Executor, exit: Exit, now: Now) -> None:
    """Send the terminal update for a task whose processes have all exited."""
    for task in list(executor.tasks.values()):
        # After a stall of the agent, the deadline can fire before an earlier exit is noticed.
        in_time = exit.status == 0 and executor.cause == completion_deadline.cause(task.info)
        if executor.cause is not None and not in_time:
            s.report_cause(task, executor.cause, now, exit)
            continue
        if executor.killed:
            state = pb.TASK_KILLED
        else:
            state = pb.TASK_FINISHED if exit.status == 0 else pb.TASK_FAILED
        message = exit.text("Command")
        if task.unhealthy:
            message = f"{task.unhealthy}; {message}"
        if executor.last_limitation and state == pb.TASK_FAILED:
            message += f". Before that: {executor.last_limitation}"
        s.report(task, state, now, message=message, exit=exit)
