"""The `TaskInfo` features that every agent must support, and the check at its registration."""

from __future__ import annotations

from typing import Final

from mesos_py.errors import InvalidValue
from mesos_py.v1.types_pb2 import AgentInfo, TaskInfo
from mesos_py.version import OLDEST_PEER, is_too_old

# What the agents of this release advertise in `AgentInfo.task_features`.
TASK_FEATURES: Final = (
    "setup",
    "sidecars",
    "templates",
    "preemption_signal",
    "kill_mode",
    "terminal",
    "venv",
    "outputs",
    "successors",
    "health.host",
    "health.restart_after",
    "sidecars.before",
    "image_lookup",
)
# The features that the agent provides around a command, but not inside an executor.
_OF_COMMAND_TASKS: Final = ("setup", "sidecars", "templates", "terminal", "venv", "outputs")


def why_too_old(version: str, agent: AgentInfo) -> str:
    """Return why a master refuses an agent as too old, with the upgrade step, or else ""."""
    if is_too_old(version):
        return (
            f"the agent runs release {version}, but needs {OLDEST_PEER} or later; its tasks are "
            "left running; upgrade it when they have ended, as in docs/operations/upgrade.md"
        )
    # The warden sends the stop signals. It outlives an upgrade for as long as it has tasks.
    if agent.task_features and "kill_mode" not in agent.task_features:
        return (
            f"the agent's warden is older than release {OLDEST_PEER}; its tasks are left running; "
            "restart the agent when they have ended, as in docs/operations/upgrade.md"
        )
    return ""


def check_features(task: TaskInfo) -> None:
    """Raise InvalidValue if the task has an executor, which would ignore one of its fields."""
    if not task.HasField("executor"):
        return
    stop = task.kill_policy.stop
    used = {field.name: field.name in _OF_COMMAND_TASKS for field, _ in task.ListFields()} | {
        "preemption_signal": bool(stop.preemption_signal),
        "kill_mode": bool(stop.mode),
        "health.host": bool(task.health_check.host_header),
    }
    if feature := next((name for name, is_used in used.items() if is_used), ""):
        reason = f"cannot run a task with {feature}, which needs a command task"
        raise InvalidValue("executor", task.executor.executor_id.value, reason)
