"""Derive the permissions that a task needs from its description. No I/O."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from mesos_py.errors import Forbidden, shown
from mesos_py.model.images import normalize_path
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller
from mesos_py.v1 import types_pb2 as pb

_RLIMIT: Final = pb.RLimitInfo.RLimit
# `docker run` options that affect only their own container, whatever the value. Volumes are checked
# by path. Any option that is neither here nor in `_is_harmless` counts as privileged.
_HARMLESS_OPTIONS: Final = frozenset(
    {
        *("add-host", "cap-drop", "cpuset-cpus", "cpuset-mems", "dns", "dns-option", "dns-search"),
        *("domainname", "e", "entrypoint", "env", "h", "hostname", "init", "l", "label"),
        *("memory-reservation", "memory-swappiness", "pids-limit", "read-only", "shm-size"),
        *("storage-opt", "sysctl", "tmpfs", "v", "volume", "w", "workdir"),
    }
)
# All ulimits except nice and rtprio. Those two let a process take CPU time from other tasks.
_HARMLESS_ULIMITS: Final = frozenset(
    {
        *("as", "core", "cpu", "data", "fsize", "locks", "memlock", "msgqueue", "nofile", "nproc"),
        *("rss", "rttime", "sigpending", "stack"),
    }
)
_DEFAULT_BLKIO_WEIGHT: Final = 500


def effective_user(*candidates: str) -> str:
    """Return the first user that is set. Without one, tasks run as the agent, usually root."""
    return next(filter(None, candidates), "root")


def authorize_task(caller: Caller, task: pb.TaskInfo, framework_user: str) -> None:
    """Raise Forbidden unless `caller` may launch the task, and its executor if it has one."""
    if task.HasField("executor"):
        executor = task.executor
        _authorize_process(caller, executor, effective_user(executor.command.user, framework_user))
        user = effective_user(task.command.user, executor.command.user, framework_user)
        if executor.type == pb.ExecutorInfo.DEFAULT and not task.command.user:
            caller.require(Action.RUN_TASKS, effective_user(framework_user))
    else:
        user = task.command.user or framework_user or effective_user()
    _authorize_process(caller, task, user)
    if task.HasField("health_check") and task.health_check.command.user:
        caller.require(Action.RUN_TASKS, task.health_check.command.user)
    if task.HasField("check") and task.check.command.command.user:
        caller.require(Action.RUN_TASKS, task.check.command.command.user)


def _authorize_process(caller: Caller, info: pb.TaskInfo | pb.ExecutorInfo, user: str) -> None:
    caller.require(Action.RUN_TASKS, user)
    if not info.HasField("container"):
        return
    if (setting := next(_privileged_settings(info.container, user), None)) is not None:
        try:
            caller.require(Action.RUN_PRIVILEGED_CONTAINERS, user)
        except Forbidden as error:
            text = f"{error.message}, which container.{setting} requires"
            raise Forbidden(text, **error.fields) from None
    paths = [volume.host_path for volume in info.container.volumes]
    paths += (volume.source.host_path.path for volume in info.container.volumes)
    for parameter in info.container.docker.parameters:
        if _option(parameter) in ("v", "volume") and ":" in parameter.value:
            paths.append(parameter.value.partition(":")[0])
    for path in paths:
        # Anything else is inside the sandbox, or names a Docker volume.
        if path.startswith("/"):
            caller.require(Action.MOUNT_HOST_PATHS, normalize_path(path))


def _option(parameter: pb.Parameter) -> str:
    return parameter.key.strip().lstrip("-").lower()


def _privileged_settings(container: pb.ContainerInfo, user: str) -> Iterator[str]:
    """Yield the container's settings that require the run_privileged_containers permission."""
    linux = container.linux_info
    if container.docker.privileged:
        yield "docker.privileged"
    if (
        linux.capability_info.capabilities
        or linux.effective_capabilities.capabilities
        or linux.bounding_capabilities.capabilities
        or linux.seccomp.unconfined
    ):
        yield "linux_info"
    # Driver options can bind any host directory or device.
    if any(each.source.docker_volume.driver_options.parameter for each in container.volumes):
        yield "volumes.source.docker_volume.driver_options"
    for network in container.network_infos:
        # Docker treats a network name with a colon as a mode, such as container:NAME.
        if ":" in network.name:
            yield f"network_infos.name {shown(network.name)}"
    for limit in container.rlimit_info.rlimits:
        is_raised = limit.soft or limit.hard or not limit.HasField("hard")
        if is_raised and limit.type in (_RLIMIT.RLMT_NICE, _RLIMIT.RLMT_RTPRIO):
            yield f"rlimit_info {_RLIMIT.Type.Name(limit.type)}"
    for parameter in container.docker.parameters:
        if not _is_harmless(_option(parameter), parameter.value, user):
            yield f"docker.parameters {shown(parameter.key)}"


def _is_harmless(option: str, value: str, user: str) -> bool:
    match option:
        case "ipc" | "pid" | "userns" | "uts":
            return value in ("private", "none", "shareable")
        case "u" | "user":
            # Allow only the task's own user name. A numeric ID could bypass the run_tasks ACL.
            return value == user
        case "oom-score-adj":
            return value.isdecimal()
        case "blkio-weight":
            return value.isdecimal() and len(value) < 5 and int(value) <= _DEFAULT_BLKIO_WEIGHT
        case "ulimit":
            name, _, amounts = value.partition("=")
            return name in _HARMLESS_ULIMITS or amounts in ("0", "0:0")
    return option in _HARMLESS_OPTIONS
