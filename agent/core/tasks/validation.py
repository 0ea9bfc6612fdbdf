"""Detection of task features that this agent lacks, so that they are never silently ignored."""

from __future__ import annotations

from collections.abc import Set
from typing import Final

from agent.core.resources.sandbox_paths import is_secret, links_of, named_volumes_of, secrets_of
from agent.core.tasks import images, templates
from mesos_py.errors import InvalidValue
from mesos_py.model.images import has_image, image_name
from mesos_py.model.sidecars import processes_of
from mesos_py.v1 import types_pb2 as pb

_NO_IMAGE: Final = pb.ContainerInfo.MesosInfo()
# `linux_info` fields that may be set to true, because that is always the behaviour.
ALWAYS_SHARED: Final = ("share_cgroups", "share_pid_namespace")


def unsupported_feature(task: pb.TaskInfo, provided: Set[str]) -> str | None:
    """Return a message about the first unsupported feature that the task uses, or None.

    `provided` holds the optional features of the enabled isolators and containerizers.
    """
    holder = task.executor if task.HasField("executor") else task
    if holder.HasField("container"):
        problem = _missing_for_container(holder.container, provided)
        if problem is not None:
            return problem
    if task.executor.type == pb.ExecutorInfo.DEFAULT:
        return _missing_in_group(task)
    try:
        templates.validate(task)
    except InvalidValue as error:
        return error.message
    return _missing_for_processes(task, provided) if task.setup or task.sidecars else None


def _missing_for_processes(task: pb.TaskInfo, provided: Set[str]) -> str | None:
    """Return an error message if this agent cannot run the image of a set-up step or sidecar."""
    for where, each in processes_of(task):
        container = pb.ContainerInfo(mesos=pb.ContainerInfo.MesosInfo(image=each.image))
        if each.HasField("image") and (problem := _missing_for_image(container, provided)):
            return f"{where}: {problem}"
    return None


def _asks_for_network(container: pb.ContainerInfo) -> bool:
    """Return whether the container requests its own network.

    As in Mesos, port mappings alone do not count. Some schedulers add them to every task.
    """
    return any(
        each.name
        or each.groups
        or each.labels.labels
        or any(address.ip_address for address in each.ip_addresses)
        for each in container.network_infos
    )


def _missing_in_group(task: pb.TaskInfo) -> str | None:
    """Return a message if a task group member needs more than its shared container offers."""
    requester = f"(requested by task {task.task_id.value!r})"
    for field, value in task.container.ListFields():
        if field.name == "network_infos" and not _asks_for_network(task.container):
            continue
        plain = field.name in ("type", "volumes", "linux_info")
        if not plain and not (field.name == "mesos" and value == _NO_IMAGE):
            return f"unsupported container setting for a task in a group {requester}: {field.name}"
    for field, value in task.container.linux_info.ListFields():
        if field.name not in ALWAYS_SHARED or not value:
            text = "tasks of a group share their executor's isolation"
            return f"{text} {requester}: linux_info.{field.name}"
    problem = _missing_volume(task.container, in_group=True)
    return f"{problem} {requester}" if problem is not None else None


def _missing_volume(container: pb.ContainerInfo, *, in_group: bool = False) -> str | None:
    try:
        links_of("container", container, in_group=in_group)
        named_volumes_of("container", container)
        secrets_of("container", container)
    except InvalidValue as error:
        return error.message
    return None


def _missing_for_container(container: pb.ContainerInfo, provided: Set[str]) -> str | None:
    if (problem := _missing_for_any(container)) is not None:
        return problem
    if has_image(container):
        return _missing_for_image(container, provided)
    if container.hostname:
        return "container hostnames are only supported for containers with an image"
    return _missing_volume(container) or _missing_isolator(container, provided)


def _missing_for_image(container: pb.ContainerInfo, provided: Set[str]) -> str | None:
    is_docker = container.type == pb.ContainerInfo.DOCKER
    if is_docker and "docker" in provided:
        return None  # the Docker containerizer validates the rest
    if images.FEATURE not in provided:
        kind = "Docker containers" if is_docker else "images without Docker"
        flags = "--image-providers docker" + " or --containerizers posix,docker" * is_docker
        name = image_name(container)
        return f"{kind} are not enabled on this agent (image {name!r}); it needs {flags}"
    try:
        container = images.as_mesos(container)
        images.validate(container)
    except InvalidValue as error:
        return error.message
    return _missing_isolator(container, provided)


def _missing_isolator(container: pb.ContainerInfo, provided: Set[str]) -> str | None:
    if _asks_for_network(container) and "networks" not in provided:
        return "container networks are not enabled on this agent (--isolation network)"
    if container.HasField("rlimit_info") and "rlimits" not in provided:
        return "rlimits are not enabled on this agent (--isolation rlimits)"
    return None


def _missing_for_any(container: pb.ContainerInfo) -> str | None:
    """Return a message if the container uses a feature that no containerizer supports."""
    if container.mesos.HasField("image") and container.type == pb.ContainerInfo.DOCKER:
        return "mesos.image requires a container of type MESOS"
    if container.HasField("linux_info"):
        return "linux_info is not supported: the agent's isolators determine the namespaces"
    in_docker = container.volumes if container.type == pb.ContainerInfo.DOCKER else ()
    for volume in in_docker:
        known = volume.source.type == pb.Volume.Source.DOCKER_VOLUME or is_secret(volume)
        for name in ("image", "source"):
            if volume.HasField(name) and not (known and name == "source"):
                return f"volume {name} is not supported (requested at {volume.container_path!r})"
    if container.docker.HasField("volume_driver"):
        driver = container.docker.volume_driver
        return f"docker.volume_driver is not supported (requested {driver!r})"
    return None
