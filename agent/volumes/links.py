"""Symlinks that attach persistent volumes to sandboxes."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable

from agent.containers.os_level.sandbox import closing, open_directory, opened
from agent.containers.os_level.volume_links import Place, leads_to, link_volume
from agent.core.resources.sandbox_paths import names_of_link
from agent.core.state.volume_mounts import PATH_FIELD, VolumeUse
from agent.volumes.store import VolumeStore
from mesos_py.errors import MesosPyError, Unavailable


class VolumeLinks:
    """Creates and removes volume symlinks in the sandboxes of one work directory."""

    def __init__(self, work_dir: str) -> None:
        self._work_dir = work_dir
        self._store = VolumeStore(work_dir)

    def show(self, uses: Iterable[VolumeUse], place: Place) -> None:
        """Chown each volume to the sandbox's owner and link it into the sandbox. Idempotent.

        Raises InvalidValue if the link path is occupied, and Unavailable if a volume is missing.
        """
        for use in uses:
            self._store.give(use.key, place.uid, place.gid)
            target = self._store.path_of(use.key)
            path = use.container_path
            link_volume(place.fd, path, target, place.uid, place.gid, field=PATH_FIELD)

    def show_beneath(self, uses: Iterable[VolumeUse], sandbox: tuple[str, ...]) -> None:
        """Open an existing sandbox by path and link volumes into it. Raises MesosPyError."""
        try:
            with opened(self._work_dir) as root, closing(open_directory(root, sandbox)) as fd:
                found = os.fstat(fd)
                where = "/".join((self._work_dir, *sandbox))
                self.show(uses, Place(fd, where, found.st_uid, found.st_gid))
        except OSError as error:
            where = "/".join(sandbox)
            raise Unavailable(f"the sandbox {where} cannot be opened: {error.strerror}") from None

    def hide_beneath(self, uses: Iterable[VolumeUse], sandbox: tuple[str, ...]) -> None:
        """Remove the volumes' symlinks from a sandbox, unless the task has replaced them."""
        for use in uses:
            with contextlib.suppress(OSError, MesosPyError), opened(self._work_dir) as root:
                *above, name = names_of_link(PATH_FIELD, use.container_path)
                with closing(open_directory(root, (*sandbox, *above))) as parent:
                    if leads_to(parent, name, self._store.path_of(use.key)):
                        os.unlink(name, dir_fd=parent)
