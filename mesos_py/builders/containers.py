"""Builders for `ContainerInfo`: containers with and without an image."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from mesos_py.config.types import size_bytes
from mesos_py.errors import InvalidValue
from mesos_py.model.images import has_image
from mesos_py.v1.types_pb2 import (
    CommandInfo,
    ContainerInfo,
    Image,
    NetworkInfo,
    Parameter,
    RLimitInfo,
    Secret,
    Volume,
)

# (soft, hard), one value for both, or None for unlimited.
type Limit = int | tuple[int, int] | None

_MAX_RLIMIT: Final = 2**63 - 1
_RLIMIT_TYPES: Final = {
    name.removeprefix("RLMT_").lower(): number
    for name, number in RLimitInfo.RLimit.Type.items()
    if number != RLimitInfo.RLimit.UNKNOWN
}
_RLIMITS_IN_BYTES: Final = ("as", "core", "data", "fsize", "memlock", "msgqueue", "rss", "stack")
_DOCKER_NETWORKS: Final = {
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

    The agent must run with `--containerizers posix,docker`. An agent that only has
    `--image-providers docker` runs this like an `image_container`, or rejects Docker-only settings.

    Args:
        image: Docker image name.
        network: "host", "bridge", "none" or the name of a Docker network on the agent.
        volumes: Mounts as `SOURCE:TARGET`, with `:ro` for read-only. The source is a host path, a
            relative path in the sandbox, or `volume:NAME` for a named volume.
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
        network=_DOCKER_NETWORKS.get(network, ContainerInfo.DockerInfo.USER),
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
    if network not in _DOCKER_NETWORKS:
        container.network_infos.add(name=network)
    return container


def image_container(
    image: str,
    *,
    network: str = "host",
    volumes: Iterable[str] = (),
    ports: Mapping[int, int] | None = None,
    hostname: str | None = None,
    force_pull: bool = False,
    registry_config: bytes | None = None,
) -> ContainerInfo:
    """Build a container that runs an OCI image without dockerd.

    The agent must run with `--image-providers docker`.

    Args:
        image: Image name, as for `docker pull`.
        network: "host", "bridge" or "none". The last two need `--isolation network`.
        volumes: Mounts as for `docker_container`.
        ports: Map from container port to host port, for the bridge network.
        hostname: Host name inside the container.
        force_pull: Ask the registry for the current image even if the agent has one by that name.
        registry_config: Registry credentials: the content of Docker's `config.json`.

    Raises:
        InvalidValue: The image is empty, or the network, a port or a volume is invalid.
    """
    if not image:
        raise InvalidValue("image", image, "must not be empty")
    if network not in _DOCKER_NETWORKS:
        raise InvalidValue("network", network, "must be host, bridge or none")
    if ports and network != "bridge":
        raise InvalidValue("network", network, "must be bridge to map ports")
    container = ContainerInfo(
        type=ContainerInfo.MESOS, volumes=map(volume, volumes), hostname=hostname
    )
    if network != "host":
        name = None if network == "bridge" else network
        container.network_infos.append(_network_info(name, ports or {}, None, None))
    source = container.mesos.image
    source.type, source.docker.name = Image.DOCKER, image
    if force_pull:
        source.cached = False
    if registry_config is not None:
        source.docker.config.type = Secret.VALUE
        source.docker.config.value.data = registry_config
    return container


def is_cache(mount: str) -> bool:
    """Return whether a mount marks its named volume as disposable, as in `volume:hf:/hf:cache`."""
    return mount.endswith((":cache", ":ro,cache", ":rw,cache"))


def volume(text: str) -> Volume:
    """Parse a mount of the form `SOURCE:TARGET[:ro|:rw]`.

    A relative source is a directory in the sandbox. The source `volume:NAME` is a named volume.
    """
    source, _, rest = text.partition(":")
    # Not every "volume:" prefix means a named volume: "volume:/data:ro" mounts a sandbox directory
    # that is called "volume".
    is_named = source == "volume" and "/" not in rest.partition(":")[0] and ":/" in rest
    if is_named:
        source, _, rest = rest.partition(":")
    target, _, mode = rest.partition(":")
    if is_named and is_cache(text):
        mode = mode.removesuffix("cache").removesuffix(",")
    if not source or not target or mode not in ("", "ro", "rw"):
        raise InvalidValue(
            "volumes",
            text,
            "must be SOURCE:TARGET, optionally followed by :ro or :rw"
            + ", :cache or :ro,cache" * is_named,
        )
    found = Volume(container_path=target, mode=Volume.RO if mode == "ro" else Volume.RW)
    if is_named:
        found.source.type, found.source.docker_volume.name = Volume.Source.DOCKER_VOLUME, source
    else:
        found.host_path = source
    return found


def fit(command: CommandInfo, container: ContainerInfo) -> None:
    """Rewrite `command` to pass its arguments to the image's entry point, like `docker run`.

    For a Docker container, Mesos expects the program name only in `value`, so it is removed from
    `arguments`. For other containers, `value` is cleared, because it would replace the entry point.
    """
    if not has_image(container) or command.shell or not command.HasField("shell"):
        return
    if command.arguments and command.arguments[0] == command.value:
        if container.type == ContainerInfo.DOCKER:
            del command.arguments[0]
        else:
            command.ClearField("value")


def plain_container(
    *,
    network: str | None = None,
    ports: Mapping[int, int] | None = None,
    egress: str | None = None,
    ingress: str | None = None,
    rlimits: Mapping[str, Limit] | None = None,
) -> ContainerInfo:
    """Build a container without an image for `command_task` or `custom_executor`.

    The agent must run with `--isolation rlimits,network`; otherwise it rejects the task.

    Args:
        network: "mesos-py" for a private network namespace on the agent's bridge, "none" for
            loopback only, or "host". Defaults to "mesos-py" if ports or rates are given, and to the
            host network otherwise.
        ports: Map from container port to host port. The host ports must be among the task's
            resources. By default, each port of the task maps to the same number.
        egress: Outbound bandwidth limit, such as "10mbit". Unlimited by default.
        ingress: Inbound bandwidth limit. Unlimited by default.
        rlimits: Limits by setrlimit name, such as "nofile". Each is (soft, hard), one value for
            both, or None for unlimited.

    Raises:
        InvalidValue: A port or an rlimit is invalid.
    """
    container = ContainerInfo(type=ContainerInfo.MESOS)
    if rlimits:
        container.rlimit_info.CopyFrom(rlimit_info(rlimits))
    if network is not None or ports or egress or ingress:
        container.network_infos.append(_network_info(network, ports or {}, egress, ingress))
    return container


def rlimit_info(limits: Mapping[str, Limit]) -> RLimitInfo:
    """Convert limits to an `RLimitInfo`. Raises InvalidValue for an invalid name or value."""
    info = RLimitInfo()
    for name, limit in limits.items():
        number = _RLIMIT_TYPES.get(name.lower())
        if number is None:
            reason = f"is not a known rlimit; available: {', '.join(_RLIMIT_TYPES)}"
            raise InvalidValue("rlimits", name, reason)
        rlimit = info.rlimits.add(type=number)
        if limit is not None:
            soft, hard = limit if isinstance(limit, tuple) else (limit, limit)
            if not 0 <= soft <= hard <= _MAX_RLIMIT:
                raise InvalidValue(f"rlimits.{name}", limit, "must be 0 <= soft <= hard")
            rlimit.soft, rlimit.hard = soft, hard
    return info


def parse_rlimit(text: str) -> tuple[str, Limit]:
    """Parse "nofile=1024:2048", "as=2GB" or "core=unlimited". Raises InvalidValue."""
    name, equals, value = text.partition("=")
    soft, colon, hard = value.partition(":")
    if not equals or not name:
        raise InvalidValue("rlimit", text, "must be NAME=LIMIT, such as nofile=1024:2048")
    if value in ("unlimited", "-1"):
        return name, None
    if name.lower() in _RLIMITS_IN_BYTES:
        low, high = (size_bytes.read_field(name, part) for part in (soft, hard if colon else soft))
        return name, (low, high)
    if not all(part.isascii() and part.isdigit() for part in (soft, hard or soft)) or (
        colon and not hard
    ):
        raise InvalidValue("rlimit", text, "the limit must be a number, SOFT:HARD or unlimited")
    return name, (int(soft), int(hard or soft))


def _network_info(
    name: str | None, ports: Mapping[int, int], egress: str | None, ingress: str | None
) -> NetworkInfo:
    info = NetworkInfo(name=name if name is not None else "mesos-py")
    for container_port, host_port in ports.items():
        for port in (container_port, host_port):
            if not 1 <= port <= 65535:
                raise InvalidValue("ports", port, "must be 1 to 65535")
        info.port_mappings.add(container_port=container_port, host_port=host_port)
    for key, value in (("egress", egress), ("ingress", ingress)):
        if value is not None:
            info.labels.labels.add(key=key, value=value)
    return info


__all__ = [
    "Limit",
    "docker_container",
    "fit",
    "image_container",
    "parse_rlimit",
    "plain_container",
    "rlimit_info",
    "volume",
]
