"""Optional `TaskInfo` features. Agents advertise support, because older agents ignore them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from mesos_py.errors import InvalidValue, Refused
from mesos_py.v1.types_pb2 import AgentInfo, TaskInfo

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
)


def features_of(task: TaskInfo) -> list[str]:
    """Return the names of the features that a task uses."""
    used = [field.name for field, _ in task.ListFields() if field.name in TASK_FEATURES]
    stop = task.kill_policy.stop
    return (
        used
        + ["preemption_signal"] * bool(stop.preemption_signal)
        + ["kill_mode"] * bool(stop.mode)
        + ["health.host"] * bool(task.health_check.host_header)
        + ["sidecars.before"] * any(each.before for each in task.sidecars)
    )


def missing_feature(agent: AgentInfo, features: Iterable[str]) -> str:
    """Return the first of the features that an agent lacks, or ""."""
    return next((each for each in features if each not in agent.task_features), "")


def remedy_for(feature: str) -> str:
    """Say how an agent gets a feature that it lacks."""
    # The process that sends stop signals outlives an upgrade for as long as it has tasks.
    restart = ", and restart it while it has no tasks" if feature == "kill_mode" else ""
    return f"upgrade the agent{restart}"


def require_support(agents: Sequence[AgentInfo], option: str, feature: str) -> None:
    """Raise Refused if all agents lack a feature, which an older master would not notice."""
    if agents and all(feature not in each.task_features for each in agents):
        raise Refused(f"the agents are too old for {option}; upgrade the cluster")


def check_features(task: TaskInfo, agent: AgentInfo) -> None:
    """Raise InvalidValue if the agent or an executor would ignore one of a task's fields."""
    if not (features := features_of(task)):
        return
    if task.HasField("executor"):
        reason = f"cannot run a task with {features[0]}, which needs a command task"
        raise InvalidValue("executor", task.executor.executor_id.value, reason)
    if missing := missing_feature(agent, features):
        reason = f"has no support for {missing}; {remedy_for(missing)}"
        raise InvalidValue("agent_id", task.agent_id.value, reason)
