"""List the volumes whose disk usage the sandbox garbage collector charges to their owners."""

from __future__ import annotations

from pathlib import Path

from agent.core.state.volume_mounts import keys_of
from agent.isolation.disk.isolator import limit_of
from agent.sharing.stored import Stored
from agent.volumes.named import DIRECTORY
from agent.volumes.store import path_of
from mesos_py.resources import Resources


def stored_volumes(work_dir: Path, total: Resources) -> list[Stored]:
    """Return the named volumes, and the persistent volumes in the agent's `total`. Blocks."""
    found = [Stored(path) for path in (work_dir / DIRECTORY).glob("*")]
    for name in total.scalars:
        resource = total.only(name.__eq__)
        for key in keys_of(resource):
            path = Path(path_of(str(work_dir), key))
            found.append(Stored(path, allocated_bytes=limit_of(resource.plain) or 0))
    return found
