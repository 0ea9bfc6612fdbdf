"""Read and validate the `ContainerInfo` of a container that runs an image without dockerd."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Final

from agent.core.resources import sandbox_paths
from agent.core.resources.sandbox_paths import NamedVolume, SecretFile
from mesos_py.base.enums import name_of
from mesos_py.errors import InvalidValue
from mesos_py.model.images import normalize_path
from mesos_py.v1 import types_pb2 as pb

# The feature name in `Settings.provided` which shows that the agent can run images without dockerd.
FEATURE: Final = "images"
# Where containers with an image see their sandbox, as in Mesos.
SANDBOX: Final = "/mnt/mesos/sandbox"
MAX_VOLUMES: Final = 256

_DOCKER: Final = pb.ContainerInfo.DockerInfo
_NETWORKS: Final = {_DOCKER.BRIDGE: "mesos-py", _DOCKER.NONE: "none"}
_NEEDS_DOCKER: Final = "needs the Docker containerizer (--containerizers posix,docker)"
_ULIMIT: Final = re.compile(r"([a-z]+)=(-1|[0-9]{1,19})(?::(-1|[0-9]{1,19}))?")
_HOSTNAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}")


@dataclass(frozen=True)
class HostPath:
    field: str
    path: str


@dataclass(frozen=True)
class SandboxPath:
    field: str
    parts: tuple[str, ...]


type Source = HostPath | SandboxPath | NamedVolume | SecretFile


@dataclass(frozen=True)
class Volume:
    """A validated entry of `container.volumes`. `target` is absolute."""

    where: str
    source: Source
    target: str
    read_only: bool


@dataclass
class Overrides:
    """The `docker run` options that replace an image's defaults."""

    workdir: str = ""
    entrypoint: list[str] | None = None
    env: dict[str, str] = field(default_factory=dict)


def as_mesos(given: pb.ContainerInfo) -> pb.ContainerInfo:
    """Convert a `ContainerInfo` to type MESOS. Raise InvalidValue if it requires dockerd."""
    docker = given.docker
    if docker.privileged:
        raise InvalidValue("container.docker.privileged", True, _NEEDS_DOCKER)
    if given.type != pb.ContainerInfo.DOCKER:
        for descriptor, _ in docker.ListFields():
            if descriptor.name != "parameters":
                text = f"must be DOCKER to use container.docker.{descriptor.name}"
                raise InvalidValue("container.type", "MESOS", text)
        return _with_ulimits(given)
    info = pb.ContainerInfo()
    info.CopyFrom(given)
    info.type = pb.ContainerInfo.MESOS
    image = info.mesos.image
    image.type, image.docker.name = pb.Image.DOCKER, docker.image
    image.cached = not docker.force_pull_image
    del info.network_infos[:]
    info.network_infos.extend(_networks(given))
    return _with_ulimits(info)


def _with_ulimits(given: pb.ContainerInfo) -> pb.ContainerInfo:
    """Add Docker's `ulimit` parameters to `rlimit_info`. For each limit, the last one wins."""
    parsed = (_ulimit(e.value) for e in given.docker.parameters if e.key.lstrip("-") == "ulimit")
    if not (limits := {each.type: each for each in parsed}):
        return given
    info = pb.ContainerInfo()
    info.CopyFrom(given)
    kept = [each for each in given.rlimit_info.rlimits if each.type not in limits]
    info.rlimit_info.CopyFrom(pb.RLimitInfo(rlimits=[*kept, *limits.values()]))
    return info


def _ulimit(value: str) -> pb.RLimitInfo.RLimit:
    match, types = _ULIMIT.fullmatch(value), dict(pb.RLimitInfo.RLimit.Type.items())
    if match is None or (kind := types.get(f"RLMT_{match[1].upper()}")) is None:
        reason = "must be NAME=SOFT[:HARD] with a name such as memlock, and -1 for unlimited"
        raise InvalidValue("container.docker.parameters.ulimit", value, reason)
    soft, hard = int(match[2]) % 2**64, int(match[3] or match[2]) % 2**64
    return pb.RLimitInfo.RLimit(type=kind, soft=soft, hard=hard)


def _networks(given: pb.ContainerInfo) -> list[pb.NetworkInfo]:
    docker = given.docker
    mode = name_of(_DOCKER.Network, docker.network or _DOCKER.HOST)
    for each in given.network_infos:
        if each.name or each.port_mappings:
            raise InvalidValue("container.network_infos", each.name, _NEEDS_DOCKER)
    if docker.port_mappings and docker.network != _DOCKER.BRIDGE:
        raise InvalidValue("container.docker.port_mappings", mode, "require network BRIDGE")
    if mode == "HOST":
        return []
    if docker.network not in _NETWORKS:
        raise InvalidValue("container.docker.network", mode, _NEEDS_DOCKER)
    network = pb.NetworkInfo(name=_NETWORKS[docker.network])
    for port in docker.port_mappings:
        network.port_mappings.add(
            host_port=port.host_port, container_port=port.container_port, protocol=port.protocol
        )
    return [network]


def validate(info: pb.ContainerInfo) -> None:
    """Raise InvalidValue for a setting of a MESOS container that cannot be applied."""
    image, where = info.mesos.image, "container.mesos.image"
    if image.type != pb.Image.DOCKER:
        raise InvalidValue(f"{where}.type", name_of(pb.Image.Type, image.type), "must be DOCKER")
    if not image.docker.name:
        raise InvalidValue(f"{where}.docker.name", "", "must name an image")
    if image.docker.HasField("config") and image.docker.config.type != pb.Secret.VALUE:
        given = name_of(pb.Secret.Type, image.docker.config.type)
        raise InvalidValue(f"{where}.docker.config.type", given, "must be VALUE")
    if info.hostname and not _HOSTNAME.fullmatch(info.hostname):
        raise InvalidValue("container.hostname", info.hostname, f"must match {_HOSTNAME.pattern}")
    overrides_of(info)
    volumes_of(info)


def overrides_of(info: pb.ContainerInfo) -> Overrides:
    """Read `docker.parameters`. Raise InvalidValue for options that only dockerd has."""
    found = Overrides()
    for each in info.docker.parameters:
        where, value = f"container.docker.parameters.{each.key}", each.value
        if "\0" in value:
            raise InvalidValue(where, value, "must not contain a NUL character")
        match each.key.lstrip("-"):
            case "workdir" | "w":
                if not value.startswith("/"):
                    raise InvalidValue(where, value, "must be an absolute path")
                found.workdir = value
            case "entrypoint":
                found.entrypoint = [value] if value else []
            case "env" | "e":
                name, equals, text = value.partition("=")
                if not name or not equals:
                    raise InvalidValue(where, value, "must be NAME=VALUE")
                found.env[name] = text
            case "ulimit":
                pass  # `as_mesos` converts ulimits.
            case _:
                raise InvalidValue(where, value, _NEEDS_DOCKER)
    return found


def volumes_of(info: pb.ContainerInfo) -> list[Volume]:
    """List the container's volumes. Raises InvalidValue."""
    if len(info.volumes) > MAX_VOLUMES:
        text = f"must have at most {MAX_VOLUMES} entries"
        raise InvalidValue("container.volumes", len(info.volumes), text)
    secrets = {each.number: each for each in sandbox_paths.secrets_of("container", info)}
    found = []
    for number, volume in enumerate(info.volumes):
        where, secret = f"container.volumes[{number}]", secrets.get(number)
        if secret is None and volume.mode not in (pb.Volume.RW, pb.Volume.RO):
            raise InvalidValue(f"{where}.mode", volume.mode, "must be RW or RO")
        target = mount_target(f"{where}.container_path", volume.container_path)
        read_only = secret is not None or volume.mode == pb.Volume.RO
        found.append(Volume(where, secret or _source(where, volume), target, read_only))
    return found


def mount_target(where: str, path: str) -> str:
    """Return the absolute form of a mount point, which may be relative to the sandbox."""
    if not path or "\0" in path or ".." in path.split("/"):
        raise InvalidValue(where, path, "must be a path in the container")
    return normalize_path(path if path.startswith("/") else f"{SANDBOX}/{path}")


def _source(where: str, volume: pb.Volume) -> Source:
    source, kinds = volume.source, pb.Volume.Source
    if volume.HasField("image"):
        raise InvalidValue(f"{where}.image", volume.image.docker.name, "is not supported")
    if not volume.HasField("source"):
        where, path = f"{where}.host_path", volume.host_path
        if path.startswith("/"):
            return _host_path(where, path)
    elif source.type == kinds.HOST_PATH:
        return _host_path(f"{where}.source.host_path.path", source.host_path.path)
    elif source.type == kinds.DOCKER_VOLUME:
        return sandbox_paths.local_volume(where, volume)
    elif source.type == kinds.SANDBOX_PATH:
        where, path, _ = sandbox_paths.sandbox_path(f"{where}.source", source, in_group=False)
    else:
        given = name_of(kinds.Type, source.type)
        raise InvalidValue(f"{where}.source.type", given, "is not supported")
    return SandboxPath(where, sandbox_paths.split_relative_path(where, path))


def _host_path(where: str, path: str) -> HostPath:
    if not path.startswith("/") or "\0" in path:
        raise InvalidValue(where, path, "must be an absolute path")
    # Use the normalized path, because that is the path that the master authorized.
    return HostPath(where, normalize_path(path))
