"""Validate persistent volume operations and the use of volumes by tasks.

The rules follow Mesos (src/master/validation.cpp) for the supported volume types.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from mesos_py.errors import Conflict, InsufficientResources, InvalidValue, MesosPyError
from mesos_py.model.images import has_image
from mesos_py.resources import Resources, reservation_keys
from mesos_py.resources.conversions import Conversion, require_new_volumes, with_volumes_as
from mesos_py.resources.vector import milli_text
from mesos_py.v1 import types_pb2 as pb

Operation = pb.Offer.Operation
# Operation type -> payload field.
FIELDS: Final = {
    Operation.CREATE: "create",
    Operation.DESTROY: "destroy",
    Operation.GROW_VOLUME: "grow_volume",
    Operation.SHRINK_VOLUME: "shrink_volume",
}
KINDS: Final = frozenset(FIELDS)
_ID: Final = "disk.persistence.id"


# --- Operations ----------------------------------------------------------------------------------


def check_operation(
    operation: pb.Offer.Operation, conversion: Conversion, agent_total: Resources
) -> None:
    """Check that new volume IDs are unique and that other volumes exist at the given size."""
    if operation.type == Operation.CREATE:
        require_new_volumes(agent_total, conversion.converted, f"create.volumes.{_ID}")
        return
    for key, milli in conversion.consumed.scalars.items():
        volume = reservation_keys.volume_of(key)
        if volume is None:
            continue
        has = agent_total.scalars.get(key)
        if has is None:
            reason = f"the agent has no such volume of the role {reservation_keys.role_of(key)}"
            raise _unavailable_error(operation, _ID, volume.volume_id, reason)
        if has != milli:
            reason = f"the volume {volume.volume_id} has {milli_text(has)} and cannot be split"
            raise _unavailable_error(operation, "disk", milli_text(milli), reason)


def require_unused(
    operation: pb.Offer.Operation, conversion: Conversion, unused: Resources
) -> None:
    """Raise if the operation consumes a volume that is not in `unused`."""
    for key in conversion.consumed.scalars:
        volume = reservation_keys.volume_of(key)
        if volume is None or key in unused.scalars:
            continue
        raise _unavailable_error(
            operation, _ID, volume.volume_id, "is in use, or is offered to others"
        )


def _unavailable_error(
    operation: pb.Offer.Operation, member: str, value: str, reason: str
) -> MesosPyError:
    """Build the error for an unavailable volume: InvalidValue for DESTROY, else Conflict.

    The error types match Mesos.
    """
    where = f"{FIELDS[operation.type]}.{member}"
    if operation.type == Operation.DESTROY:
        return InvalidValue(where, value, reason)
    return Conflict(f"{where}: {value!r}: {reason}", field=where, value=value)


def require_principal(volumes: Resources, own: str) -> None:
    """Raise InvalidValue unless the volumes carry the framework's principal, if it has one."""
    for key in volumes.names():
        volume = reservation_keys.volume_of(key)
        if own and volume is not None and volume.principal != own:
            reason = f"must be the framework's principal, {own!r}"
            where = "create.volumes.disk.persistence.principal"
            raise InvalidValue(where, volume.principal or "", reason)


# --- Tasks ---------------------------------------------------------------------------------------


def resolve_task_volumes(
    info: pb.TaskInfo, resources: Resources, agent_total: Resources
) -> Resources:
    """Validate a task's volumes and return its resources with the agent's volume keys.

    Raises InvalidResources for a duplicate volume, and InvalidValue for an unsupported mount.
    """
    if not resources.has_volumes:
        return resources
    of_executor = info.HasField("executor") and info.executor.type != pb.ExecutorInfo.DEFAULT
    container = info.executor.container if of_executor else info.container
    _check_mounts("resources", info.resources, container)
    return with_volumes_as(agent_total, resources)


def resolve_executor_volumes(
    executor: pb.ExecutorInfo, resources: Resources, agent_total: Resources
) -> Resources:
    """Validate an executor's volumes and return its resources with the agent's volume keys."""
    if not resources.has_volumes:
        return resources
    _check_mounts("executor.resources", executor.resources, executor.container)
    return with_volumes_as(agent_total, resources)


def _check_mounts(field: str, messages: Iterable[pb.Resource], container: pb.ContainerInfo) -> None:
    """Reject absolute or read-only volume mounts for a container without an image.

    Without an image, a volume is only a symlink in the sandbox. It therefore cannot appear at an
    absolute path or be made read-only.
    """
    if has_image(container):
        return
    for message in messages:
        volume = message.disk.volume
        if volume.container_path.startswith("/"):
            reason = "must be relative to the sandbox unless the container has an image"
            raise InvalidValue(f"{field}.disk.volume.container_path", volume.container_path, reason)
        if volume.mode == pb.Volume.RO:
            reason = "is supported only for containers with an image"
            raise InvalidValue(f"{field}.disk.volume.mode", "RO", reason)


def require_disjoint(task: Resources, executor: Resources) -> None:
    """Raise InvalidValue if a task and its executor use the same volume."""
    for key in task.scalars.keys() & executor.scalars.keys():
        volume = reservation_keys.volume_of(key)
        if volume is not None:
            reason = "the task has the same volume as its executor"
            raise InvalidValue(f"executor.resources.{_ID}", volume.volume_id, reason)


def require_offered(name: str, left: Resources) -> None:
    """Raise a volume-specific InsufficientResources if the missing resource is a volume."""
    volume = reservation_keys.volume_of(name)
    if volume is None:
        return
    has = left.scalars.get(name)
    if has is None:
        reason = "is not in the offers, or is used by an earlier task of the call"
    else:
        reason = f"cannot be split, and has {milli_text(has)}"
    text = f"resources.{_ID}: {volume.volume_id!r}: the volume of {reservation_keys.role_of(name)}"
    raise InsufficientResources(
        f"{text} {reason}", field=f"resources.{_ID}", value=volume.volume_id
    )
