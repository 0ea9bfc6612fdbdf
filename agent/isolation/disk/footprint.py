"""Measure everything that a container stores on the work directory's file system."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable
from pathlib import Path

from agent.core.tasks.images import SANDBOX
from agent.isolation.disk.members import Members
from agent.isolation.disk.unlinked import Ownership, unlinked_files
from agent.isolation.disk.walk import DiskUsage, measure_tree
from agent.os_level import sandbox, temp_dirs
from agent.volumes.store import VOLUMES
from mesos_py.model.project_files import VENV


class Footprints:
    """Measures the disk usage of the containers in one work directory. Thread-safe."""

    def __init__(self, work_dir: str) -> None:
        self._work_dir = os.path.realpath(work_dir)
        self._members = Members()

    def _bundles(self, container_id: str) -> list[str]:
        """Return the possible runc bundle names of a container, its set-up steps and sidecars."""
        if not Path(self._work_dir, sandbox.SUPERVISORS, container_id).exists():
            return [container_id]
        pattern = f"{sandbox.BUNDLES}/{container_id}{sandbox.BUNDLE_SEPARATOR}*"
        return [container_id, *(each.name for each in Path(self._work_dir).glob(pattern))]

    def measure(
        self,
        parts: tuple[str, ...],
        pid: int,
        volume_bytes: int = 0,
        stopped: Callable[[], bool] = lambda: False,
    ) -> DiskUsage:
        """Measure a container's sandbox, TMPDIR, writable layer and deleted but open files.

        `parts` is the sandbox's path. `pid` is the main process, or 0 before the start. The first
        `volume_bytes` of deleted files are not counted, because a program such as a database may
        keep such files in a persistent volume. Raises Stopped, or OSError if the sandbox cannot be
        read.
        """
        temporary = temp_dirs.parts_of(parts[-1])
        layers = [(sandbox.BUNDLES, name, sandbox.UPPER) for name in self._bundles(parts[-1])]
        unlinked: dict[int, int] = {}
        if pid:
            top = Path(self._work_dir, *parts).lstat()
            paths = ("/".join((self._work_dir, *x, "")) for x in (parts, temporary, (VOLUMES,)))
            has_overlay = any(Path(self._work_dir, *each).exists() for each in layers)
            own = Ownership(top.st_dev, top.st_uid, (*paths, f"{SANDBOX}/"), has_overlay)
            # Measure unlinked files before walking the directories, so that a file that is deleted
            # in between is not counted twice.
            unlinked = unlinked_files(self._members.of(parts[-1], pid, top.st_uid), own)
        counted = set(unlinked)
        found = [DiskUsage(max(0, sum(unlinked.values()) - volume_bytes), 0, len(unlinked))]
        with sandbox.open_root(self._work_dir) as root:

            def add(tree: tuple[str, ...], linked_folder: str = "") -> None:
                with sandbox.closing(sandbox.open_directory(root, tree)) as fd:
                    found.append(measure_tree(fd, stopped, counted, linked_folder))

            # The packages of an environment belong to the user's cache, which is measured apart.
            add(parts, VENV)
            for optional in (temporary, *layers):
                with contextlib.suppress(FileNotFoundError, PermissionError):
                    add(optional)
        return DiskUsage(
            sum(each.bytes for each in found),
            sum(each.skipped for each in found),
            sum(each.inodes for each in found),
        )
