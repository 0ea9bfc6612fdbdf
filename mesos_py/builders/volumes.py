"""Builders for persistent volume operations, for use with `accept_offers`.

A volume is created from disk reserved for the framework's role and stays on its agent until it is
destroyed. It is offered to that role, and appears in the sandbox of any task that includes it in
its resources.
"""

from __future__ import annotations

from typing import Final

from mesos_py.base.ids import check_text
from mesos_py.builders.reservations import checked
from mesos_py.errors import InvalidResources, InvalidValue
from mesos_py.resources import Resources
from mesos_py.resources.reservation_keys import (
    disk_of,
    is_reserved,
    key_of,
    plain_name,
    role_of,
    stack_of,
    volume_of,
)
from mesos_py.resources.vector import to_milli
from mesos_py.resources.volume_info import RESOURCE, Volume
from mesos_py.v1.types_pb2 import Offer

# Protobuf field name -> argument name, for error messages.
_ARGUMENTS: Final = {
    "id": "volume_id",
    "container_path": "container_path",
    "principal": "principal",
}


def create_volume(
    disk: Resources,
    volume_id: str,
    container_path: str,
    *,
    principal: str | None = None,
    operation_id: str | None = None,
) -> Offer.Operation:
    """Build a CREATE operation for a persistent volume.

    A task in the same `accept_offers` call can use the volume by requesting `volume_on(disk,
    volume_id, ...)`.

    Args:
        disk: Disk that is reserved for the role of the offer.
        volume_id: Id that is unique among the role's volumes on the agent.
        container_path: Mount path, relative to the task's sandbox.
        principal: The framework's principal, if it has one.
        operation_id: If set, the result is reported to `Scheduler.operation_update`.

    Raises:
        InvalidResources: `disk` is not reserved disk, or the id, path or principal is invalid.
    """
    result = volume_on(disk, volume_id, container_path, principal=principal)
    operation = Offer.Operation(type=Offer.Operation.CREATE)
    operation.create.volumes.extend(result.to_proto())
    return checked(operation, operation_id)


def destroy_volume(volume: Resources, *, operation_id: str | None = None) -> Offer.Operation:
    """Build a DESTROY operation, which deletes a volume and its data. The disk stays reserved.

    Pass `volume` as it appears in the offer. `operation_id` is as for `create_volume`. Raises
    InvalidResources if `volume` is not a persistent volume.
    """
    operation = Offer.Operation(type=Offer.Operation.DESTROY)
    operation.destroy.volumes.extend(volume.to_proto())
    return checked(operation, operation_id)


def grow_volume(
    volume: Resources, addition: Resources, *, operation_id: str | None = None
) -> Offer.Operation:
    """Build a GROW_VOLUME operation that adds the disk `addition` to `volume`.

    Pass both as they appear in the offer. A task in the same call requests the result with
    `resized_volume`. `operation_id` is as for `create_volume`. Raises InvalidResources unless
    `volume` is a volume and `addition` is disk with the same reservation.
    """
    operation = Offer.Operation(type=Offer.Operation.GROW_VOLUME)
    operation.grow_volume.volume.CopyFrom(_require_single(volume).to_proto()[0])
    operation.grow_volume.addition.CopyFrom(_require_single(addition).to_proto()[0])
    return checked(operation, operation_id)


def shrink_volume(
    volume: Resources, subtract_mb: float, *, operation_id: str | None = None
) -> Offer.Operation:
    """Build a SHRINK_VOLUME operation that turns `subtract_mb` back into reserved disk.

    The volume's data is preserved. `operation_id` is as for `create_volume`. Raises
    InvalidResources if the volume or size is invalid.
    """
    operation = Offer.Operation(type=Offer.Operation.SHRINK_VOLUME)
    operation.shrink_volume.volume.CopyFrom(_require_single(volume).to_proto()[0])
    try:
        operation.shrink_volume.subtract.value = subtract_mb
    except TypeError:
        raise InvalidResources("subtract_mb", subtract_mb, "must be a number") from None
    return checked(operation, operation_id)


def volume_on(
    disk: Resources, volume_id: str, container_path: str, *, principal: str | None = None
) -> Resources:
    """Return the volume that `create_volume` creates from the same arguments.

    Raises InvalidResources in the same cases as `create_volume`.
    """
    (key,) = _require_single(disk).names()
    if key != key_of(RESOURCE, stack_of(key)) or not is_reserved(key):
        raise InvalidResources("disk", key, "must be reserved disk that is not already a volume")
    return _build_volume(disk, Volume(volume_id, container_path, principal))


def volume_at(volume: Resources, container_path: str, *, read_only: bool = False) -> Resources:
    """Return `volume` with a different mount path, for use in a task's resources.

    Absolute paths and `read_only` require an image; other tasks fail with TASK_ERROR.
    """
    info = _require_volume(volume)
    used = info._replace(container_path=container_path, read_only=read_only)
    return _build_volume(volume, used)


def resized_volume(volume: Resources, disk_mb: float) -> Resources:
    """Return `volume` with a total size of `disk_mb`.

    Use this for a task launched in the same call as `grow_volume` or `shrink_volume`.
    """
    info = _require_volume(volume)
    (key,) = volume.names()
    return _build_volume(Resources({disk_of(key): to_milli(RESOURCE, disk_mb)}), info)


def disk_of_volume(volume: Resources) -> Resources:
    """Return the reserved disk that backs a volume.

    Use this to unreserve the disk in the same call as `destroy_volume`. Raises InvalidResources if
    `volume` is not a persistent volume.
    """
    _require_volume(volume)
    return volume.renamed(disk_of)


def volumes_in(resources: Resources, role: str | None = None) -> dict[str, Resources]:
    """Return the persistent volumes in `resources`, keyed by volume id.

    If `role` is given, only its volumes are returned. Otherwise, when a role and its ancestor use
    the same id, the volume of the more specific role wins.
    """
    volumes: dict[str, Resources] = {}
    for key in sorted(resources.scalars, key=lambda key: role_of(key).count("/")):
        volume = volume_of(key)
        if volume is not None and role in (None, role_of(key)):
            volumes[volume.volume_id] = Resources({key: resources.scalars[key]})
    return volumes


def _require_volume(resources: Resources) -> Volume:
    (key,) = _require_single(resources).names()
    info = volume_of(key)
    if info is None:
        raise InvalidResources("volume", key, "is not a persistent volume")
    return info


def _build_volume(disk: Resources, volume: Volume) -> Resources:
    for argument in ("volume_id", "container_path", "principal"):
        value = getattr(volume, argument)
        if value is not None or argument != "principal":
            _check_text(argument, value)
    result = disk.renamed(lambda key: key_of(plain_name(key), stack_of(key), volume))
    try:
        Resources.from_proto("volume", result.to_proto())
    except InvalidResources as error:
        argument = _ARGUMENTS.get(error.field.rpartition(".")[2], error.field)
        raise InvalidResources(argument, error.value, error.reason) from None
    return result


def _check_text(argument: str, value: object) -> None:
    try:
        check_text(argument, value)
    except InvalidValue as error:
        raise InvalidResources(argument, value, error.reason) from None


def _require_single(resources: Resources) -> Resources:
    if len(resources.names()) != 1:
        raise InvalidResources("resources", str(resources), "must be a single disk resource")
    return resources


__all__ = [
    "create_volume",
    "destroy_volume",
    "disk_of_volume",
    "grow_volume",
    "resized_volume",
    "shrink_volume",
    "volume_at",
    "volume_on",
    "volumes_in",
]
