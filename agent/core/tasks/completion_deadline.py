"""Enforcement of `TaskInfo.max_completion_time`."""

from __future__ import annotations

from agent.core.state.agent_state import AgentState
from agent.core.state.records import Cause, Task
from mesos_py.base.clock import Now
from mesos_py.v1 import types_pb2 as pb


def limit_s(info: pb.TaskInfo) -> float | None:
    """Return the task's maximum run time in seconds, or None if it is unlimited."""
    if not info.HasField("max_completion_time"):
        return None
    return max(0.0, info.max_completion_time.nanoseconds / 1e9)


def cause(info: pb.TaskInfo) -> Cause:
    """Build the failure cause for a task that exceeded its maximum run time."""
    text = "Task exceeded its max_completion_time"
    if info.short:
        text = f"Task exceeded the limit of {limit_s(info):g} s for short tasks"
    return Cause(
        pb.TASK_FAILED,
        pb.TaskStatus.REASON_MAX_COMPLETION_TIME_REACHED,
        text,
        pb.TaskStatus.SOURCE_EXECUTOR,
    )


def stop_cause(info: pb.TaskInfo) -> Cause:
    """Build the failure cause for a task that is stopped gracefully at `kill_policy.stop.after`.

    With this cause, the task fails even if it handles the stop signal by exiting with status 0.
    With the cause from `cause()`, that exit would count as a success.
    """
    return cause(info)._replace(message="Task was stopped at its time limit")


def watch(s: AgentState, task: Task, since_s: float, now: Now) -> None:
    """Start the deadline timer of a custom executor's task, counting from `since_s`. Idempotent."""
    max_s = limit_s(task.info)
    key = ("overtime", task.executor.container_id, task.key[1])
    if max_s is not None and s.timers.at_s(key) is None and task.cause is None:
        s.timers.set(key, max(now.monotonic_s, since_s + max_s))
