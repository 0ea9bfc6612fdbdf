"""Symlinks that attach volumes to sandboxes."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable

from agent.core.resources.sandbox_paths import (
    links_of,
    named_volumes_of,
    secrets_of,
    split_link_path,
)
from agent.core.state.effects import ContainerSpec
from agent.core.state.volume_mounts import PATH_FIELD, VolumeMount
from agent.os_level.sandbox import closing, open_directory, open_root
from agent.os_level.volume_links import SandboxDir, is_link_to, link_all, link_volume
from agent.volumes.named import link_named_volumes
from agent.volumes.secrets import SecretStore
from agent.volumes.store import VolumeStore
from mesos_py.errors import MesosPyError, Unavailable


class VolumeLinks:
    """Creates and removes volume symlinks in the sandboxes of one work directory."""

    def __init__(self, work_dir: str) -> None:
        self._work_dir = work_dir
        self._store = VolumeStore(work_dir)

    def link(self, uses: Iterable[VolumeMount], directory: SandboxDir) -> None:
        """Chown each volume to the sandbox's owner and link it into the sandbox. Idempotent.

        Raises InvalidValue if the link path is occupied, and Unavailable if a volume is missing.
        """
        for use in uses:
            self._store.chown(use.key, directory.uid, directory.gid)
            target = self._store.path_of(use.key)
            path = use.container_path
            link_volume(directory.fd, path, target, directory.uid, directory.gid, field=PATH_FIELD)

    def link_all(self, spec: ContainerSpec, directory: SandboxDir, *, private: bool) -> None:
        """Link all of a new container's volumes into its sandbox.

        `private` affects only named volumes; see `link_named_volumes`.
        """
        # Persistent volumes go first, because other volumes may be inside them.
        self.link(spec.volumes, directory)
        if (info := spec.container) is not None:
            named = named_volumes_of("container", info)
            link_named_volumes(named, self._work_dir, directory, private=private)
            link_all(links_of("container", info), directory)
            secrets = secrets_of("container", info)
            SecretStore(self._work_dir).link([spec.container_id], secrets, directory)

    def link_beneath(self, uses: Iterable[VolumeMount], sandbox: tuple[str, ...]) -> None:
        """Open an existing sandbox by path and link volumes into it. Raises MesosPyError."""
        try:
            with open_root(self._work_dir) as root, closing(open_directory(root, sandbox)) as fd:
                found = os.fstat(fd)
                where = "/".join((self._work_dir, *sandbox))
                self.link(uses, SandboxDir(fd, where, found.st_uid, found.st_gid))
        except OSError as error:
            where = "/".join(sandbox)
            raise Unavailable(f"the sandbox {where} cannot be opened: {error.strerror}") from None

    def unlink_beneath(self, uses: Iterable[VolumeMount], sandbox: tuple[str, ...]) -> None:
        """Remove the volumes' symlinks from a sandbox, unless the task has replaced them."""
        for use in uses:
            with contextlib.suppress(OSError, MesosPyError), open_root(self._work_dir) as root:
                *above, name = split_link_path(PATH_FIELD, use.container_path)
                with closing(open_directory(root, (*sandbox, *above))) as parent:
                    if is_link_to(parent, name, self._store.path_of(use.key)):
                        os.unlink(name, dir_fd=parent)
