"""Builders for `ContainerInfo`: Docker containers and containers without an image."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from mesos_py.errors import InvalidValue
from mesos_py.v1.types_pb2 import CommandInfo, ContainerInfo, Parameter, Volume

_NETWORKS: Final = {
    "host": ContainerInfo.DockerInfo.HOST,
    "bridge": ContainerInfo.DockerInfo.BRIDGE,
    "none": ContainerInfo.DockerInfo.NONE,
}


def docker_container(
    image: str,
    *,
    network: str = "host",
    volumes: Iterable[str] = (),
    ports: Mapping[int, int] | None = None,
    parameters: Iterable[tuple[str, str]] = (),
    hostname: str | None = None,
    privileged: bool = False,
    force_pull: bool = False,
) -> ContainerInfo:
    """Build a Docker container for `command_task` or `custom_executor`.

    The agent must run with `--containerizers posix,docker`.

    Args:
        image: Docker image name.
        network: "host", "bridge", "none" or the name of a Docker network on the agent.
        volumes: Mounts as for `docker run -v`: `SOURCE:TARGET`, with `:ro` for read-only.
        ports: Map from container port to host port, for bridge and named networks. The host ports
            must be among the task's resources.
        parameters: `docker run` options as (name, value) pairs, without dashes. Agents reject
            options that would give the task more than it was allocated.
        hostname: Host name inside the container.
        privileged: Run in privileged mode, which the agent must allow.
        force_pull: Pull the image even if the agent already has it.

    Raises:
        InvalidValue: The image or network is empty, or a volume is malformed.
    """
    if not image:
        raise InvalidValue("image", image, "must not be empty")
    if not network:
        raise InvalidValue("network", network, "must be host, bridge, none or a network name")
    docker = ContainerInfo.DockerInfo(
        image=image,
        network=_NETWORKS.get(network, ContainerInfo.DockerInfo.USER),
        parameters=[Parameter(key=key, value=value) for key, value in parameters],
        privileged=privileged or None,
        force_pull_image=force_pull or None,
    )
    for container_port, host_port in (ports or {}).items():
        docker.port_mappings.add(container_port=container_port, host_port=host_port)
    container = ContainerInfo(
        type=ContainerInfo.DOCKER,
        docker=docker,
        volumes=map(volume, volumes),
        hostname=hostname,
    )
    if network not in _NETWORKS:
        container.network_infos.add(name=network)
    return container


def volume(text: str) -> Volume:
    """Parse a mount of the form `SOURCE:TARGET[:ro|:rw]`.

    A relative source is a directory in the sandbox.
    """
    source, _, rest = text.partition(":")
    target, _, mode = rest.partition(":")
    if not source or not target or mode not in ("", "ro", "rw"):
        raise InvalidValue(
            "volumes", text, "must be SOURCE:TARGET, optionally followed by :ro or :rw"
        )
    return Volume(
        host_path=source, container_path=target, mode=Volume.RO if mode == "ro" else Volume.RW
    )


def fit(command: CommandInfo, container: ContainerInfo) -> None:
    """Remove `argv[0]` from `command.arguments` if the command runs in a Docker container.

    In Mesos, `arguments` excludes the program name for Docker and includes it everywhere else.
    """
    if container.type != ContainerInfo.DOCKER or command.shell or not command.HasField("shell"):
        return
    if command.arguments and command.arguments[0] == command.value:
        del command.arguments[0]


__all__ = ["docker_container", "fit", "volume"]
