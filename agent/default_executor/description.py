"""The user, sandbox, environment and command of a task group member."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from agent.core.resources import sandbox_paths
from agent.core.resources.sandbox_paths import Link
from agent.core.state.records import TASKS
from agent.core.tasks import environment
from agent.core.tasks.launch import argv_of
from agent.os_level import temp_dirs
from agent.os_level.users import LOGIN_VARIABLES
from mesos_py.executor.environment import TOKEN
from mesos_py.v1 import types_pb2 as pb

# Identifies processes that have left their task's process group.
MARKER: Final = b"MESOS_TASK_ID="

# Executor variables that tasks do not inherit.
_EXECUTOR_ONLY: Final = frozenset(
    {
        *("MESOS_PY_EXECUTOR_ENDPOINT", "MESOS_AGENT_ENDPOINT", "MESOS_SLAVE_PID"),
        *("LIBPROCESS_PORT", "MESOS_CHECKPOINT", "MESOS_RECOVERY_TIMEOUT"),
        *("MESOS_SUBSCRIPTION_BACKOFF_MAX", "MESOS_HTTP_COMMAND_EXECUTOR"),
        *("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", environment.FILES_URL, "PYTHONPATH"),
        TOKEN,
    }
)


def sandbox_of(task: pb.TaskInfo) -> tuple[str, ...]:
    """Return the task's sandbox path, relative to the executor's sandbox."""
    return (TASKS, task.task_id.value)


def links_of(task: pb.TaskInfo) -> list[Link]:
    """Return the symlinks for the task's volumes. Raises InvalidValue."""
    return sandbox_paths.links_of("container", task.container, in_group=True)


def user_of(task: pb.TaskInfo, framework: pb.FrameworkInfo) -> str:
    return task.command.user or framework.user


def program_of(task: pb.TaskInfo) -> tuple[str, list[str]]:
    """Return the task's executable and argv. Raises InvalidValue."""
    return argv_of(task.command)


def environment_of(
    task: pb.TaskInfo,
    inherited: Mapping[str, str],
    executor: pb.ExecutorInfo,
    agent_ip: str,
) -> dict[str, str]:
    """Build a task's environment from the executor's (`inherited`). Raises InvalidValue."""
    dropped = _EXECUTOR_ONLY | environment.port_variables(executor.resources).keys()
    # Do not inherit user-specific variables, because a task can run as a different user from its
    # executor.
    personal = {*LOGIN_VARIABLES, temp_dirs.VARIABLE}
    dropped |= personal - environment.command_variables(executor.command).keys()
    base = {name: value for name, value in inherited.items() if name not in dropped}
    directory = "/".join((inherited["MESOS_SANDBOX"], *sandbox_of(task)))
    own = {
        **environment.port_variables(task.resources),
        **environment.amount_variables(task.resources),
        "MESOS_TASK_ID": task.task_id.value,
        "MESOS_DIRECTORY": directory,
        "MESOS_SANDBOX": directory,
    }
    if agent_ip and not executor.container.network_infos:
        own["MESOS_CONTAINER_IP"] = agent_ip
    return {**base, **own, **environment.command_variables(task.command)}
