"""Persistent volume identities and mounts, and the interface to their storage."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple, Protocol

from mesos_py.errors import Unavailable
from mesos_py.resources import Resources, reservation_keys
from mesos_py.resources.vector import EMPTY
from mesos_py.v1 import types_pb2 as pb

PATH_FIELD: Final = "resources.disk.volume.container_path"


class VolumeKey(NamedTuple):
    """The identity of a persistent volume. Ids are unique per role on each agent."""

    role: str
    volume_id: str

    def __str__(self) -> str:
        return f"{self.volume_id!r} of the role {self.role!r}"


class VolumeMount(NamedTuple):
    """A persistent volume with its path and access mode in a container."""

    key: VolumeKey
    container_path: str
    read_only: bool = False


def mounts_of(resources: Resources) -> list[VolumeMount]:
    """Return the mounts of the persistent volumes in `resources`."""
    found = []
    for name in resources.scalars:
        volume = reservation_keys.volume_of(name) if reservation_keys.is_volume(name) else None
        if volume is not None:
            key = VolumeKey(reservation_keys.role_of(name), volume.volume_id)
            found.append(VolumeMount(key, volume.container_path, volume.read_only))
    return found


def keys_of(resources: Resources) -> set[VolumeKey]:
    return {each.key for each in mounts_of(resources)}


def volumes_in(messages: Iterable[pb.Resource]) -> Resources:
    """Parse the Resource messages that have disk info. Raises InvalidResources."""
    found = [each for each in messages if each.HasField("disk")]
    return Resources.from_proto("resources", found) if found else EMPTY


def mounts_in(messages: Iterable[pb.Resource]) -> list[VolumeMount]:
    """Return the mounts of the persistent volumes in a list of Resource messages."""
    return mounts_of(volumes_in(messages))


def without_volumes(resources: Resources) -> Resources:
    """Strip persistent volumes and reservations, leaving the quantities to enforce as limits."""
    if not resources.has_reserved:
        return resources
    return resources.only(lambda name: not reservation_keys.is_volume(name)).plain


class VolumeStorage(Protocol):
    """Storage for persistent volume data. Both operations are atomic and durable."""

    def create(self, volumes: Sequence[VolumeKey]) -> None:
        """Create empty volume directories. Raises MesosPyError, also if one already has data."""
        ...

    def destroy(self, volumes: Sequence[VolumeKey], generation: int) -> None:
        """Move volume directories to the trash. Raises MesosPyError.

        An EraseVolumes effect for `generation` deletes them. If the agent restarts before that
        generation is checkpointed, they are restored.
        """
        ...


class _NoStorage:
    """Volume storage that rejects every operation."""

    def create(self, volumes: Sequence[VolumeKey]) -> None:
        raise Unavailable("this agent does not support persistent volumes")

    def destroy(self, volumes: Sequence[VolumeKey], generation: int) -> None:
        raise Unavailable("this agent does not support persistent volumes")


NO_STORAGE: Final = _NoStorage()
