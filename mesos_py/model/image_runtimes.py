"""Decide which agents can run a container's image."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from mesos_py.model.images import has_image
from mesos_py.v1.types_pb2 import AgentInfo, ContainerInfo

# The `docker run` options that agents also apply on runc.
RUNC_PARAMETERS: Final = frozenset({"workdir", "w", "entrypoint", "env", "e"})


class Runtime(StrEnum):
    """The image runtime that a container needs. Agents advertise DOCKER and RUNC."""

    ANY = "any"
    DOCKER = "docker"
    RUNC = "runc"

    @property
    def description(self) -> str:
        """The runtime's name for messages, with the agent flags that enable it."""
        return _DESCRIPTIONS[self]


_DESCRIPTIONS: Final = {
    Runtime.ANY: "image support (--image-providers docker or --containerizers posix,docker)",
    Runtime.DOCKER: "Docker support (--containerizers posix,docker)",
    Runtime.RUNC: "image support through runc (--image-providers docker)",
}


def required_runtime(container: ContainerInfo | None) -> Runtime | None:
    """Return the runtime that a container needs, or None if it has no image."""
    if container is None or not has_image(container):
        return None
    if container.type != ContainerInfo.DOCKER:
        return Runtime.RUNC
    docker = container.docker
    needs_dockerd = (
        docker.privileged
        or docker.network == ContainerInfo.DockerInfo.USER
        or any(each.key.lstrip("-") not in RUNC_PARAMETERS for each in docker.parameters)
    )
    return Runtime.DOCKER if needs_dockerd else Runtime.ANY


def lacks_runtime(agent: AgentInfo, runtime: Runtime | None) -> bool:
    """Return whether an agent is known to lack a runtime. Simulated agents advertise nothing."""
    if runtime is None or not agent.HasField("image_runtimes"):
        return False
    names = agent.image_runtimes.names
    return not names if runtime is Runtime.ANY else runtime not in names
