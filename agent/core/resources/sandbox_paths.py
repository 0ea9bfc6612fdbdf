"""Validation of sandbox-path, named and secret volumes, which are implemented as symlinks.

The rules follow the Mesos `volume/sandbox_path` isolator, as far as is possible without mounts.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from dataclasses import field as attribute
from typing import Final

from mesos_py.base.enums import name_of
from mesos_py.errors import InvalidValue
from mesos_py.model.images import has_image
from mesos_py.model.task_output import is_reserved_name
from mesos_py.v1 import types_pb2 as pb

# Sanity limit on the number of path components.
MAX_DEPTH: Final = 64
_VOLUME_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,254}")
_SANDBOX_PATH: Final = pb.Volume.Source.SandboxPath
_NO_MOUNTS: Final = "mounts are only supported in containers with an image"


@dataclass(frozen=True)
class Link:
    """A volume, as a symlink from `container_path` in the sandbox to `path`."""

    # Field names of the volume and of `path`, for error messages.
    where: str
    path_field: str
    container_path: str
    path: str
    # Whether `path` is relative to the parent's sandbox instead of the container's own.
    in_parent: bool


@dataclass(frozen=True)
class NamedVolume:
    """A DOCKER_VOLUME of the `local` driver.  `where` is the volume's field."""

    where: str
    name: str
    container_path: str

    @property
    def link_path(self) -> str:
        """The path of its link in the sandbox."""
        absolute = self.container_path.startswith("/")
        return f"volumes/{self.name}" if absolute else self.container_path


@dataclass(frozen=True)
class SecretFile:
    """A SECRET volume. `where` is the volume's field, and `number` its index."""

    where: str
    number: int
    container_path: str
    data: bytes = attribute(repr=False)
    readable_by_all: bool = False


def secrets_of(field: str, container: pb.ContainerInfo) -> list[SecretFile]:
    """List a container's secret files. Raises InvalidValue."""
    found = []
    for number, volume in enumerate(container.volumes):
        if not is_secret(volume):
            continue
        where, secret = f"{field}.volumes[{number}]", volume.source.secret
        if secret.type != pb.Secret.VALUE:
            given = name_of(pb.Secret.Type, secret.type)
            raise InvalidValue(f"{where}.source.secret.type", given, "must be VALUE")
        if not has_image(container):
            split_link_path(f"{where}.container_path", volume.container_path)
            if volume.readable_by_all:
                raise InvalidValue(f"{where}.readable_by_all", True, "applies only with an image")
        path, data = volume.container_path, secret.value.data
        found.append(SecretFile(where, number, path, data, volume.readable_by_all))
    return found


def is_secret(volume: pb.Volume) -> bool:
    other = volume.HasField("image") or volume.HasField("host_path")
    return volume.source.type == pb.Volume.Source.SECRET and not other


def named_volumes_of(field: str, container: pb.ContainerInfo) -> list[NamedVolume]:
    """List the named volumes of a container that Docker does not run.  Raises InvalidValue."""
    return [
        _named_volume(f"{field}.volumes[{number}]", volume)
        for number, volume in enumerate(container.volumes)
        if _is_named(volume)
    ]


def _is_named(volume: pb.Volume) -> bool:
    other = volume.HasField("image") or volume.HasField("host_path")
    return volume.source.type == pb.Volume.Source.DOCKER_VOLUME and not other


def local_volume(where: str, volume: pb.Volume) -> NamedVolume:
    """Parse a DOCKER_VOLUME that the agent provides without dockerd. Raises InvalidValue."""
    source, field = volume.source.docker_volume, f"{where}.source.docker_volume"
    docker_only = "requires the Docker containerizer"
    if not _VOLUME_NAME.fullmatch(source.name):
        raise InvalidValue(f"{field}.name", source.name, f"must match {_VOLUME_NAME.pattern}")
    if source.driver not in ("", "local"):
        raise InvalidValue(f"{field}.driver", source.driver, docker_only)
    if options := source.driver_options.parameter:
        raise InvalidValue(f"{field}.driver_options", options[0].key, docker_only)
    return NamedVolume(where, source.name, volume.container_path)


def _named_volume(where: str, volume: pb.Volume) -> NamedVolume:
    named = local_volume(where, volume)
    if volume.mode != pb.Volume.RW:
        mode = name_of(pb.Volume.Mode, volume.mode)
        raise InvalidValue(f"{where}.mode", mode, "requires a container with an image")
    split_link_path(f"{where}.container_path", named.link_path)
    return named


def links_of(field: str, container: pb.ContainerInfo, *, in_group: bool = False) -> list[Link]:
    """Return the symlinks for a non-Docker container's volumes. Raises InvalidValue.

    `field` names the container in error messages. `in_group` marks a task of the default executor,
    which may use its executor's sandbox as PARENT.
    """
    return [
        _link(f"{field}.volumes[{number}]", volume, in_group)
        for number, volume in enumerate(container.volumes)
        if (in_group or not _is_named(volume)) and not is_secret(volume)
    ]


def _link(where: str, volume: pb.Volume, in_group: bool) -> Link:
    if volume.HasField("image"):
        raise InvalidValue(f"{where}.image", volume.container_path, _NO_MOUNTS)
    if volume.HasField("host_path") == volume.HasField("source"):
        has = "both" if volume.HasField("source") else "neither"
        raise InvalidValue(where, has, "must have either a host_path or a source")
    if volume.HasField("source"):
        path_field, path, in_parent = sandbox_path(f"{where}.source", volume.source, in_group)
    else:
        # Legacy Mesos form, which predates Volume.source.
        path_field, path, in_parent = f"{where}.host_path", volume.host_path, False
        if path.startswith("/"):
            text = f"must be a path beneath the sandbox: {_NO_MOUNTS}"
            raise InvalidValue(path_field, path, text)
    if volume.mode != pb.Volume.RW:
        text = f"must be RW: {_NO_MOUNTS}, and a symlink cannot be read-only"
        raise InvalidValue(f"{where}.mode", name_of(pb.Volume.Mode, volume.mode), text)
    split_relative_path(path_field, path)
    split_link_path(f"{where}.container_path", volume.container_path)
    return Link(where, path_field, volume.container_path, path, in_parent)


def sandbox_path(field: str, source: pb.Volume.Source, in_group: bool) -> tuple[str, str, bool]:
    """Return a SANDBOX_PATH's field name, its path, and whether it is in the parent's sandbox."""
    if source.type != pb.Volume.Source.SANDBOX_PATH:
        given = name_of(pb.Volume.Source.Type, source.type)
        raise InvalidValue(f"{field}.type", given, f"must be SANDBOX_PATH: {_NO_MOUNTS}")
    found = source.sandbox_path
    if found.type not in (_SANDBOX_PATH.SELF, _SANDBOX_PATH.PARENT):
        given = name_of(_SANDBOX_PATH.Type, found.type)
        raise InvalidValue(f"{field}.sandbox_path.type", given, "must be SELF or PARENT")
    in_parent = found.type == _SANDBOX_PATH.PARENT
    if in_parent and not in_group:
        text = "must be SELF: only tasks of a group have a parent, which is their executor"
        raise InvalidValue(f"{field}.sandbox_path.type", "PARENT", text)
    return f"{field}.sandbox_path.path", found.path, in_parent


def split_relative_path(field: str, path: str) -> tuple[str, ...]:
    """Split a relative path into components.

    Raises InvalidValue for `field` unless the path is strictly inside its base directory.
    """
    if path.startswith("/"):
        raise InvalidValue(field, path, "must be a path beneath the sandbox, not an absolute one")
    if "\0" in path:
        raise InvalidValue(field, path, "must not contain a NUL character")
    names = tuple(name for name in path.split("/") if name not in ("", "."))
    if not names:
        raise InvalidValue(field, path, "must be a path beneath the sandbox")
    if ".." in names:
        raise InvalidValue(field, path, "must not contain '..'")
    if len(names) > MAX_DEPTH:
        raise InvalidValue(field, path, f"must not be more than {MAX_DEPTH} directories deep")
    return names


def split_link_path(field: str, container_path: str) -> tuple[str, ...]:
    """Split and validate a symlink's path, also rejecting names that the agent uses."""
    names = split_relative_path(field, container_path)
    if is_reserved_name(names[0]):
        raise InvalidValue(field, container_path, "is reserved for the agent")
    return names
