"""Validate the rules that LAUNCH_GROUP adds to those for single tasks.

The rules follow Mesos v1, src/master/validation.cpp (task::group).
"""

from __future__ import annotations

from typing import Final

from master.core.state.records import Framework
from mesos_py.base.enums import name_of
from mesos_py.errors import InvalidValue
from mesos_py.model.minimum_size import MIN_CPUS, MIN_MEM_MB
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb

# The executor is sent with every task, and agents accept messages of up to 32 MB.
MAX_BYTES: Final = 16 * 1024 * 1024


def sent_bytes(group: pb.Offer.Operation.LaunchGroup) -> int:
    """Estimate the group's size once the executor is copied into each task."""
    return group.ByteSize() + len(group.task_group.tasks) * group.executor.ByteSize()


def validate_group(
    group: pb.Offer.Operation.LaunchGroup, framework: Framework
) -> list[pb.TaskInfo]:
    """Validate a group and return its tasks with the executor filled in. Raises InvalidValue."""
    infos = list(group.task_group.tasks)
    if not infos:
        raise InvalidValue("task_group.tasks", "[]", "a group must have at least one task")
    executor = group.executor
    _default_framework_id(executor, framework)
    _check_executor(executor)
    for info in infos:
        _check_member(info, executor, framework)
        if _shares_cgroups(info) != _shares_cgroups(infos[0]):
            text = "share_cgroups must be the same for all tasks in the group"
            raise InvalidValue("task_group", info.task_id.value, text)
        info.executor.CopyFrom(executor)
    return infos


def _default_framework_id(executor: pb.ExecutorInfo, framework: Framework) -> None:
    """Fill in a missing framework ID; a wrong one is rejected later."""
    if not executor.framework_id.value:
        executor.framework_id.value = framework.framework_id


def _check_executor(executor: pb.ExecutorInfo) -> None:
    container = executor.container
    if executor.type == pb.ExecutorInfo.DEFAULT:
        if executor.HasField("command"):
            text = "must not be set for a DEFAULT executor"
            raise InvalidValue("executor.command", executor.command.value, text)
        if executor.HasField("container") and container.mesos.HasField("image"):
            raise InvalidValue(
                "executor.container", "image", "must not be set for a DEFAULT executor"
            )
    elif executor.type != pb.ExecutorInfo.CUSTOM:
        given = name_of(pb.ExecutorInfo.Type, executor.type)
        raise InvalidValue("executor.type", given, "must be DEFAULT or CUSTOM for a group")
    _reject_docker("executor.container", container)
    own = Resources.from_proto("executor.resources", executor.resources).plain
    for name, minimum in (("cpus", MIN_CPUS), ("mem", MIN_MEM_MB)):
        if own.scalar(name) < minimum:
            text = f"must be at least {minimum:g} for the executor of a group"
            raise InvalidValue(f"executor.resources.{name}", own.scalar(name), text)
    if not own.scalar("disk"):
        text = "is required for the executor of a group"
        raise InvalidValue("executor.resources.disk", 0, text)


def _check_member(info: pb.TaskInfo, executor: pb.ExecutorInfo, framework: Framework) -> None:
    task_id = info.task_id.value
    if info.HasField("executor"):
        _default_framework_id(info.executor, framework)
        if info.executor != executor:
            given = info.executor.executor_id.value
            raise InvalidValue(
                "task_group", task_id, f"its executor ({given!r}) differs from the group's"
            )
    if executor.type == pb.ExecutorInfo.DEFAULT and not info.HasField("command"):
        raise InvalidValue("task_group", task_id, "needs a command for the DEFAULT executor")
    _reject_docker(f"task {task_id}: container", info.container)
    check = info.health_check
    if info.container.network_infos and (check.HasField("http") or check.HasField("tcp")):
        text = "HTTP and TCP health checks are not supported for a task with its own network"
        raise InvalidValue("task_group", task_id, text)
    if info.limits and _shares_cgroups(info):
        text = "cannot have limits while sharing the executor's cgroups (linux_info.share_cgroups)"
        raise InvalidValue("task_group", task_id, text)


def _shares_cgroups(info: pb.TaskInfo) -> bool:
    linux = info.container.linux_info
    return linux.share_cgroups or not linux.HasField("share_cgroups")


def _reject_docker(field: str, container: pb.ContainerInfo) -> None:
    if container.type == pb.ContainerInfo.DOCKER:
        raise InvalidValue(field, "DOCKER", "task groups do not support Docker containers")
