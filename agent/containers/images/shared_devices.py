"""Turn a volume such as /dev/infiniband into device nodes in the container.

The container gets copies of the nodes, so it cannot change the host's, and all mounts stay `nodev`.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

from agent.containers.images.binds import Bind
from agent.core.state.device_edits import DeviceNumber, Node
from mesos_py.errors import InvalidValue


def nodes_of(target: str, bind: Bind, denied: Collection[DeviceNumber]) -> list[Node]:
    """Return the device nodes to create for a volume under /dev, or [] for an ordinary volume.

    `denied` lists the devices from `--devices` that are not assigned to this container. They are
    left out. Blocks; raises InvalidValue or OSError.
    """
    if not (bind.is_host_path and target.startswith("/dev/")) or "/" in bind.beneath:
        return []
    source = bind.base.resolve() / bind.beneath
    paths = {target: source}
    if not bind.beneath and source.is_dir():
        paths = {f"{target}/{each.name}": each for each in sorted(source.iterdir())}
    nodes = [node for inside, path in paths.items() if (node := _node(inside, path))]
    if not nodes:
        return []
    if bind.base.is_char_device():
        # --image-host-paths names this exact device node, so let the container's user own the copy.
        nodes = [replace(nodes[0], uid=None, gid=None)]
    elif (listed := bind.base.stat()).st_uid or listed.st_mode & stat.S_IWOTH:
        reason = "shares no devices unless root owns the directory and others cannot write to it"
        raise InvalidValue(bind.field, str(source), reason)
    if bind.read_only:
        raise InvalidValue(bind.field, str(source), "has devices, which cannot be read-only")
    if not (allowed := [each for each in nodes if each.number not in denied]):
        reason = "has only devices of this agent's --devices; request them as a resource"
        raise InvalidValue(bind.field, str(source), reason)
    return allowed


def _node(target: str, path: Path) -> Node | None:
    try:
        found = path.lstat()
    except FileNotFoundError, NotADirectoryError:
        return None
    if not stat.S_ISCHR(found.st_mode):
        return None
    node = Node(target, str(path), "c", os.major(found.st_rdev), os.minor(found.st_rdev))
    return replace(node, file_mode=found.st_mode & 0o777, uid=found.st_uid, gid=found.st_gid)
