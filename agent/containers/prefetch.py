"""Download a task's files and images ahead of its launch, into the caches that the launch uses."""

from __future__ import annotations

import uuid
from collections.abc import Set
from typing import TYPE_CHECKING

from agent.containers.images.versions import acquire_image
from agent.containers.launcher import Launcher
from agent.core.state.records import Task
from agent.core.tasks.images import as_mesos
from agent.core.tasks.validation import unsupported_feature
from agent.fetcher.fetcher import Fetcher
from agent.sharing.requester import Requester
from mesos_py.errors import Refused
from mesos_py.model.images import has_image
from mesos_py.v1.types_pb2 import ContainerInfo

if TYPE_CHECKING:
    from agent.containers.docker.launcher import DockerLauncher


async def prefetch(
    provided: Set[str], fetcher: Fetcher, posix: Launcher, docker: DockerLauncher | None, task: Task
) -> None:
    """Validate a task, and download its files and images. Raises MesosPyError or OSError."""
    info = task.info
    if problem := unsupported_feature(info, provided):
        raise Refused(problem)
    requester = Requester(info.command.user or task.executor.framework.info.user)
    await fetcher.prefetch(task.executor.container_id, info.command, posix.users.find, requester)
    others = [each.image for each in (*info.setup, *info.sidecars) if each.HasField("image")]
    containers = [
        ContainerInfo(type=ContainerInfo.MESOS, mesos=ContainerInfo.MesosInfo(image=e))
        for e in others
    ]
    for each in filter(has_image, (info.container, *containers)):
        if docker is not None and each.type == ContainerInfo.DOCKER:
            await docker.images.ensure(each, requester)
        elif posix.images is not None:
            holder = uuid.uuid4().hex
            await acquire_image(posix.images.store, holder, as_mesos(each), requester)
            posix.images.store.release(holder)
