"""Mount a job's files at absolute paths in a Docker container, when users are isolated.

dockerd follows symlinks in a mount's source, and the user could replace a sandbox file with a
symlink at any time. Each source is therefore moved to the container's temporary directory, where
only the agent can replace it. The disk quota and the clean-up also cover that directory.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from agent.core.resources.sandbox_paths import split_relative_path
from agent.core.state.effects import ContainerSpec
from agent.os_level import sandbox, temp_dirs
from mesos_py.errors import InvalidValue
from mesos_py.model.task_input import MOUNTED_FILES
from mesos_py.v1 import types_pb2 as pb

_FIELD: Final = "container.volumes.host_path"


def move_out_of_reach(work_dir: str, spec: ContainerSpec) -> pb.ContainerInfo:
    """Move a job's mounted files out of the sandbox, and return the updated `ContainerInfo`.

    Blocks; raises InvalidValue or OSError.
    """
    info = pb.ContainerInfo()
    info.CopyFrom(spec.container or pb.ContainerInfo())
    shipped = [each for each in info.volumes if each.host_path.startswith(f"{MOUNTED_FILES}/")]
    directory = Path(work_dir, *temp_dirs.parts_of(spec.container_id))
    if shipped:
        directory.parent.mkdir(temp_dirs.SEARCHABLE, exist_ok=True)
        directory.mkdir(temp_dirs.PRIVATE)
    # Move the longest paths first, so that a file is moved before its parent directory.
    for number, volume in enumerate(sorted(shipped, key=lambda each: -len(each.host_path))):
        *above, name = split_relative_path(_FIELD, volume.host_path)
        with (
            sandbox.open_root(work_dir) as root,
            sandbox.closing(sandbox.open_directory(root, (*spec.sandbox, *above))) as parent,
        ):
            os.rename(name, moved := directory / str(number), src_dir_fd=parent)
        if moved.is_symlink():
            raise InvalidValue(_FIELD, volume.host_path, "is a link")
        volume.host_path = str(moved)
    return info
