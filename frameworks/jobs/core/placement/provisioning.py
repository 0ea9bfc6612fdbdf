"""Plan the operations that give an instance its volume at the declared size."""

from __future__ import annotations

from typing import Final, NamedTuple

from frameworks.jobs.core.state.records import Version
from mesos_py.builders import volumes
from mesos_py.builders.reservations import reserve, reserved_for
from mesos_py.resources import Resources
from mesos_py.resources import reservation_keys as keys
from mesos_py.resources.vector import EMPTY
from mesos_py.v1.types_pb2 import Offer

# The key of the reservation label that holds the volume's ID. `mesos-py unreserve` uses the label
# to find the volume's disk.
LABEL: Final = "volume"


class Provision(NamedTuple):
    """A plan for providing an instance's volume.

    Attributes:
        taken: The free resources that the plan uses.
        volume: The resulting volume.
        operations: The operations that create or grow the volume.
    """

    taken: Resources
    volume: Resources
    operations: tuple[Offer.Operation, ...] = ()

    @property
    def is_new(self) -> bool:
        """Whether the operations create the volume."""
        return not self.taken.has_volumes


def missing_disk(version: Version, index: int, available: Resources) -> Resources:
    """Return the additional disk needed to bring an instance's volume to its declared size."""
    declared = version.spec.task.volume
    if declared is None or not declared.size_milli:
        return EMPTY
    existing = volumes.volumes_in(available).get(declared.id_for(index), EMPTY)
    milli = declared.size_milli - sum(existing.scalars.values())
    return Resources({"disk": milli}) if milli > 0 else EMPTY


def source_disk(version: Version, index: int, free: Resources) -> Resources | None:
    """Return free disk for creating or growing a volume, or None if there is too little."""
    assert version.spec.task.volume is not None
    if not (missing := missing_disk(version, index, free)):
        return EMPTY
    volume_id, milli = version.spec.task.volume.id_for(index), missing.scalars["disk"]
    existing = volumes.volumes_in(free).get(volume_id)
    disks = (k for k in free.scalars if keys.plain_name(k) == "disk" and not keys.is_volume(k))
    # Use reserved disk before unreserved disk, as for any other resource.
    for key in sorted(disks, key=lambda key: (-len(keys.stack_of(key)), key)):
        disk = Resources({key: milli})
        if free.contains(disk) and (
            existing is None
            or _reserved(version, volume_id, disk).names()
            == volumes.disk_of_volume(existing).names()
        ):
            return disk
    return None


def plan(version: Version, index: int, free: Resources) -> Provision:
    """Plan how to create, grow or reuse an instance's volume.

    The caller must have checked with `source_disk` that there is enough free disk.
    """
    declared, disk = version.spec.task.volume, source_disk(version, index, free)
    assert declared is not None
    assert disk is not None
    volume_id, owner = declared.id_for(index), version.owner
    existing = volumes.volumes_in(free).get(volume_id, EMPTY)
    if not disk:
        return Provision(existing, existing)
    operations = []
    if (reserved := _reserved(version, volume_id, disk)) != disk:
        operations.append(reserve(disk, version.role, principal=owner, labels={LABEL: volume_id}))
    if existing:
        volume = volumes.resized_volume(existing, declared.size_mb)
        operations.append(volumes.grow_volume(existing, reserved))
    else:
        volume = volumes.volume_on(reserved, volume_id, declared.path, principal=owner)
        operations.append(
            volumes.create_volume(reserved, volume_id, declared.path, principal=owner)
        )
    return Provision(existing + disk, volume, tuple(operations))


def _reserved(version: Version, volume_id: str, disk: Resources) -> Resources:
    """Return `disk` with a reservation for the version's role."""
    if keys.role_of(disk.names()[0]) == version.role:
        return disk
    return reserved_for(disk, version.role, principal=version.owner, labels={LABEL: volume_id})
