"""Plan the operations that give an instance its volumes at their declared sizes."""

from __future__ import annotations

from typing import Final, NamedTuple

from frameworks.jobs.core.spec.volume import Volume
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
        declared: The volume in the job's definition.
        taken: The free resources that the plan uses.
        volume: The resulting volume.
        operations: The operations that create or grow the volume.
    """

    declared: Volume
    taken: Resources
    volume: Resources
    operations: tuple[Offer.Operation, ...] = ()

    @property
    def is_new(self) -> bool:
        """Whether the operations create the volume."""
        return not self.taken.has_volumes


def missing_disk(declared: Volume, index: int, available: Resources) -> Resources:
    """Return the additional disk needed to bring an instance's volume to its declared size."""
    existing = volumes.volumes_in(available).get(declared.id_for(index), EMPTY)
    milli = declared.size_milli - sum(existing.scalars.values())
    return Resources({"disk": milli}) if milli > 0 else EMPTY


def _source_disk(
    version: Version, declared: Volume, index: int, free: Resources
) -> Resources | None:
    """Return free disk for creating or growing a volume, or None if there is too little."""
    if not (missing := missing_disk(declared, index, free)):
        return EMPTY
    volume_id, milli = declared.id_for(index), missing.scalars["disk"]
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


def plan(version: Version, index: int, free: Resources) -> list[Provision] | None:
    """Plan how to create, grow or reuse an instance's volumes. Return None if disk is lacking."""
    found = []
    for declared in version.spec.task.volumes:
        if (disk := _source_disk(version, declared, index, free)) is None:
            return None
        found.append(_provide(version, declared, index, free, disk))
        free -= found[-1].taken
    return found


def _provide(
    version: Version, declared: Volume, index: int, free: Resources, disk: Resources
) -> Provision:
    volume_id, owner = declared.id_for(index), version.owner
    existing = volumes.volumes_in(free).get(volume_id, EMPTY)
    if not disk:
        return Provision(declared, existing, existing)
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
    return Provision(declared, existing + disk, volume, tuple(operations))


def _reserved(version: Version, volume_id: str, disk: Resources) -> Resources:
    """Return `disk` with a reservation for the version's role."""
    if keys.role_of(disk.names()[0]) == version.role:
        return disk
    return reserved_for(disk, version.role, principal=version.owner, labels={LABEL: volume_id})
