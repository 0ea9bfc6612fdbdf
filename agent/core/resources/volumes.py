"""Persistent volume operations and launch-time volume checks.

The checkpoint lists the volumes, and `VolumeStorage` holds their data. A directory is created
before its volume is checkpointed, and moved to the trash before the removal is checkpointed.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from agent.core.resources.sandbox_paths import split_link_path
from agent.core.state.agent_state import AgentState
from agent.core.state.effects import EraseVolumes
from agent.core.state.volume_mounts import (
    PATH_FIELD,
    VolumeKey,
    VolumeMount,
    keys_of,
    mounts_in,
    volumes_in,
)
from mesos_py.errors import Conflict, InvalidValue, MesosPyError
from mesos_py.model.images import has_image
from mesos_py.resources import Resources
from mesos_py.resources.conversions import Conversion, with_volumes_as
from mesos_py.v1 import types_pb2 as pb


def apply_to_storage(s: AgentState, change: Conversion) -> None:
    """Create or trash the volume directories that an operation affects.

    Raises Conflict if a volume is in use, or MesosPyError if storage fails. In both cases nothing
    has changed.
    """
    before, after = keys_of(change.consumed), keys_of(change.converted)
    if not before and not after:
        return
    for key in sorted(before & _used(s)):
        raise Conflict(f"the volume {key} is in use on this agent", field="volumes")
    if created := sorted(after - before):
        s.directories.create(created)
    s.generation += 1
    if destroyed := sorted(before - after):
        s.directories.destroy(destroyed, s.generation)
        s.effects.append(EraseVolumes(s.generation))
    s.journal.volumes(s.generation)


def block_volumes(s: AgentState, operation: pb.Offer.Operation, reason: str) -> None:
    """Block launches on the volumes of a failed operation until the agent re-registers.

    Launches in flight may assume that the operation succeeded, and would get the wrong volume.
    """
    named = [*operation.create.volumes, *operation.destroy.volumes]
    named += [operation.grow_volume.volume, operation.shrink_volume.volume]
    for each in named:
        try:
            keys = keys_of(volumes_in([each]))
        except MesosPyError:
            continue  # not a valid volume, so no task can use it
        for key in keys:
            s.blocked_volumes.setdefault(key, reason)


def _used(s: AgentState) -> set[VolumeKey]:
    used: set[VolumeKey] = set()
    for executor in s.containers.values():
        if executor.info is not None:
            used |= keys_of(volumes_in(executor.info.resources))
        for task in executor.tasks.values():
            used |= keys_of(volumes_in(task.info.resources))
    return used


def may_use_volumes(task: pb.TaskInfo) -> bool:
    """Return whether the resources of the task or its executor may include a volume."""
    return any(each.HasField("disk") for each in task.resources) or any(
        each.HasField("disk") for each in task.executor.resources
    )


def unavailable_reason(
    s: AgentState, holders: Collection[pb.TaskInfo | pb.ExecutorInfo]
) -> str | None:
    """Return why a requested volume is missing or blocked, or None if all are available.

    Raises InvalidResources for a malformed volume.
    """
    for holder in holders:
        requested = with_volumes_as(s.total, volumes_in(holder.resources))
        for each in sorted(keys_of(requested) & s.blocked_volumes.keys()):
            return f"an operation on the volume {each} failed: {s.blocked_volumes[each]}"
        for key, milli in requested.scalars.items():
            if s.total.scalars.get(key) != milli:
                (which,) = keys_of(Resources({key: milli}))
                return f"this agent has no volume {which} of {milli / 1000:g} MB"
    return None


def require_attachable(task: pb.TaskInfo) -> None:
    """Raise InvalidValue if a volume of the task or its executor cannot be attached as asked."""
    executor = task.executor
    if not task.HasField("executor"):
        if not has_image(task.container):
            _require_links(mounts_in(task.resources))
        return
    own = mounts_in(task.resources)
    if not has_image(executor.container):
        _require_links([*mounts_in(executor.resources), *own])
    elif own:
        reason = "cannot be added to a running image container: attach it to the executor instead"
        raise InvalidValue("resources.disk.persistence.id", own[0].key.volume_id, reason)


def _require_links(uses: Iterable[VolumeMount]) -> None:
    """Raise InvalidValue unless each volume can be exposed as a symlink in the sandbox."""
    for each in uses:
        split_link_path(PATH_FIELD, each.container_path)
        if each.read_only:
            reason = "is supported only with an image: a symlink cannot be read-only"
            raise InvalidValue("resources.disk.volume.mode", "RO", reason)
