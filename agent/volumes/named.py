"""DOCKER_VOLUME volumes of containers that Docker does not run: directories on the agent."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterable
from typing import Final

from agent.core.resources.sandbox_paths import NamedVolume
from agent.os_level import sandbox
from agent.os_level.volume_links import SandboxDir, link_volume, make_source

DIRECTORY: Final = "named-volumes"


def create_named_volume(
    volume: NamedVolume, work_dir: str, owner: tuple[int, int], *, private: bool
) -> str:
    """Create the volume if it is missing, and return its path. Raises InvalidValue or OSError."""
    with sandbox.open_root(work_dir) as root:
        with contextlib.suppress(FileExistsError):
            os.close(sandbox.new_directory(root, DIRECTORY, sandbox.parent_mode(root)))
        with sandbox.closing(sandbox.open_directory(root, [DIRECTORY])) as parent:
            field = f"{volume.where}.source.docker_volume.name"
            make_source(parent, volume.name, *owner, field=field)
            if private:
                mode = sandbox.without_group(os.stat(volume.name, dir_fd=parent).st_mode)
                os.chmod(volume.name, mode & ~stat.S_IRWXO, dir_fd=parent)
    return f"{work_dir}/{DIRECTORY}/{volume.name}"


def link_named_volumes(
    volumes: Iterable[NamedVolume], work_dir: str, directory: SandboxDir, *, private: bool = False
) -> None:
    """Create missing volumes and link them into a sandbox.  Raises InvalidValue or OSError."""
    owner = directory.uid, directory.gid
    for volume in volumes:
        field = f"{volume.where}.container_path"
        target = create_named_volume(volume, work_dir, owner, private=private)
        link_volume(directory.fd, volume.link_path, target, *owner, field=field)
        if volume.link_path != volume.container_path:
            warning = (
                f"mesos-py: warning: {field}: {volume.container_path!r} is not mounted, because "
                f"a MESOS container uses the host's file system; volume {volume.name!r} is at "
                f"$MESOS_SANDBOX/{volume.link_path}\n"
            )
            with sandbox.closing(sandbox.open_output(directory.fd, sandbox.STDERR, *owner)) as log:
                os.write(log, warning.encode())
