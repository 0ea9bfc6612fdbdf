"""Conversion between persistent volumes and `Resource.DiskInfo`.

A volume outlives its tasks, belongs to the role of its reservation and cannot be split. Its id is
unique per role and agent.

As in Mesos (DiskInfo equality in src/common/resources.cpp), only the id identifies a volume: each
task may choose its own mount path and mode. Offers show the path and principal given at creation.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from mesos_py.base.ids import check_id
from mesos_py.errors import InvalidResources, InvalidValue
from mesos_py.v1 import types_pb2 as pb

# These values become part of resource keys, so their size is bounded.
MAX_PATH_BYTES: Final = 1024
MAX_PRINCIPAL_BYTES: Final = 255
RESOURCE: Final = "disk"


class Volume(NamedTuple):
    """A persistent volume's id, mount path, creating principal and access mode."""

    volume_id: str
    container_path: str
    principal: str | None = None
    read_only: bool = False


def from_disk(where: str, message: pb.Resource) -> Volume:
    """Parse the `disk` field of a resource.

    Raises InvalidResources, with a path under `where`, for an invalid volume or a disk source.
    """
    disk = message.disk
    if message.name != RESOURCE or message.type != pb.Value.SCALAR:
        raise InvalidResources(f"{where}.disk", message.name, "only a disk can be a volume")
    if disk.HasField("source"):
        reason = "disk sources are not supported"
        raise InvalidResources(f"{where}.source", "", reason)
    if not disk.HasField("persistence"):
        reason = "a volume must have an id" if disk.HasField("volume") else "must not be empty"
        raise InvalidResources(f"{where}.persistence.id", "", reason)
    try:
        volume_id = check_id(f"{where}.persistence.id", disk.persistence.id)
    except InvalidValue as error:
        raise InvalidResources(error.field, disk.persistence.id, error.reason) from None
    principal = disk.persistence.principal if disk.persistence.HasField("principal") else None
    if principal is not None and len(principal.encode()) > MAX_PRINCIPAL_BYTES:
        reason = f"must be at most {MAX_PRINCIPAL_BYTES} bytes"
        raise InvalidResources(f"{where}.persistence.principal", principal, reason)
    path = _container_path(f"{where}.volume", disk)
    return Volume(volume_id, path, principal, disk.volume.mode == pb.Volume.RO)


def _container_path(where: str, disk: pb.Resource.DiskInfo) -> str:
    if not disk.HasField("volume"):
        raise InvalidResources(where, disk.persistence.id, "must specify where to mount the volume")
    volume = disk.volume
    for field in ("host_path", "image", "source"):
        if volume.HasField(field):
            reason = "must not be set for a persistent volume"
            raise InvalidResources(f"{where}.{field}", str(getattr(volume, field)).strip(), reason)
    if volume.mode not in (pb.Volume.RW, pb.Volume.RO):
        raise InvalidResources(f"{where}.mode", volume.mode, "must be RW or RO")
    path = volume.container_path
    if not path.strip("/"):
        raise InvalidResources(
            f"{where}.container_path", path, "must not be empty or the root directory"
        )
    if len(path.encode()) > MAX_PATH_BYTES:
        reason = f"must be at most {MAX_PATH_BYTES} bytes"
        raise InvalidResources(f"{where}.container_path", path, reason)
    if "\0" in path or any(part in (".", "..") for part in path.split("/")):
        reason = "must not contain '.' or '..' components or a null byte"
        raise InvalidResources(f"{where}.container_path", path, reason)
    return path


def put(message: pb.Resource, volume: Volume) -> None:
    """Set the `disk` field of `message` from `volume`."""
    message.disk.persistence.id = volume.volume_id
    if volume.principal is not None:
        message.disk.persistence.principal = volume.principal
    message.disk.volume.container_path = volume.container_path
    message.disk.volume.mode = pb.Volume.RO if volume.read_only else pb.Volume.RW


__all__ = ["RESOURCE", "Volume", "from_disk", "put"]
