"""List the volumes whose disk usage the sandbox garbage collector charges to their owners."""

from __future__ import annotations

from pathlib import Path

from agent.core.state.records import Executor
from agent.core.state.volume_mounts import keys_of, mounts_in
from agent.isolation.disk.isolator import limit_of
from agent.sandboxes import venv_cache
from agent.sharing.stored import Stored
from agent.volumes.named import DIRECTORY
from agent.volumes.store import path_of
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb


def stored_volumes(work_dir: Path, total: Resources) -> list[Stored]:
    """Return the named volumes, and the persistent volumes in the agent's `total`. Blocks.

    Each user's cache of Python packages counts as a volume, because tasks can write to it.
    """
    found = [Stored(path) for path in (work_dir / DIRECTORY).glob("*")]
    for name in total.scalars:
        resource = total.only(name.__eq__)
        for key in keys_of(resource):
            path = Path(path_of(str(work_dir), key))
            found.append(Stored(path, allocated_bytes=limit_of(resource.plain) or 0))
    return found + venv_cache.directories(work_dir)


def writable_volumes(work_dir: Path, executor: Executor) -> tuple[Path, ...]:
    """Return the named and persistent volumes that a container can write to. Thread-safe."""
    holders: list[pb.TaskInfo | pb.ExecutorInfo] = [executor.info] if executor.info else []
    holders += (task.info for task in list(executor.tasks.values()))
    found: list[Path] = []
    for holder in holders:
        if isinstance(holder, pb.TaskInfo) and holder.venv:
            # `VolumeGrowth` considers only the cache that the container's user owns.
            found += (each.path for each in venv_cache.directories(work_dir))
        for mount in mounts_in(holder.resources):
            if not mount.read_only:
                found.append(Path(path_of(str(work_dir), mount.key)))
        for volume in holder.container.volumes:
            if volume.source.docker_volume.name and volume.mode != pb.Volume.RO:
                found.append(work_dir / DIRECTORY / volume.source.docker_volume.name)
    return tuple(found)
