"""Resolve the host paths that a container bind-mounts, and create the container's own volumes."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from agent.containers.conventions import AGENT, CA
from agent.containers.images.oci import INIT
from agent.core.resources.sandbox_paths import NamedVolume, SecretFile
from agent.core.state.effects import ContainerSpec
from agent.core.state.volume_mounts import PATH_FIELD
from agent.core.tasks.images import SANDBOX, HostPath, SandboxPath, Source, mount_target, volumes_of
from agent.os_level.sandbox import open_root
from agent.os_level.users import User
from agent.os_level.volume_links import make_source
from agent.volumes.named import create_named_volume
from agent.volumes.secrets import SecretStore
from agent.volumes.store import VolumeStore
from mesos_py.errors import InvalidValue
from mesos_py.model.images import normalize_path
from mesos_py.v1 import types_pb2 as pb


@dataclass(frozen=True)
class Bind:
    """The source of a bind mount, at the path `base`/`beneath`.

    Attributes:
        field: The field that requested the mount, for error messages.
        base: A path that the agent or the operator controls.
        beneath: A relative path that a task may control, so symlinks in it are not followed.
    """

    field: str
    base: Path
    beneath: str = ""
    read_only: bool = False
    # Whether `base` is one of --image-host-paths.
    is_host_path: bool = False


@dataclass(frozen=True)
class Binds:
    """Turns volumes into bind mounts. `host_paths` are the path prefixes that tasks may mount."""

    work_dir: str
    host_paths: Sequence[Path]
    private_volumes: bool
    # Whether the secret files were already written for another container of the task.
    has_secrets: bool = False

    def prepare(
        self, spec: ContainerSpec, user: User, directories: Sequence[str] = ()
    ) -> dict[str, Bind]:
        """Return the bind mounts of the sandbox and the volumes, by path in the container.

        Also creates each of `directories` that is inside the sandbox. Blocks; raises MesosPyError
        or OSError.
        """
        found = {SANDBOX: Bind("sandbox", Path(self.work_dir, *spec.sandbox))}
        store = VolumeStore(self.work_dir)
        for use in spec.volumes:
            store.chown(use.key, user.uid, user.gid)
            bind = Bind(PATH_FIELD, Path(store.path_of(use.key)), read_only=use.read_only)
            _add(found, PATH_FIELD, mount_target(PATH_FIELD, use.container_path), bind)
        owned = dict(found)
        for volume in volumes_of(spec.container or pb.ContainerInfo()):
            bind = self._source(volume.source, spec.container_id, user, owned)
            bind = replace(bind, read_only=bind.read_only or volume.read_only)
            _add(found, f"{volume.where}.container_path", volume.target, bind)
        # Create these directories for the user, because runc would create them as root.
        for path in (
            *map(Path, map(normalize_path, directories)),
            *(Path(target).parent for target in found),
        ):
            if path.is_relative_to(SANDBOX):
                # A path through a symlink is rejected here, and is left for runc to resolve.
                with contextlib.suppress(InvalidValue):
                    _sandbox_path(SandboxPath("", path.relative_to(SANDBOX).parts), user, owned)
        return found

    def _source(
        self, source: Source, container_id: str, user: User, owned: dict[str, Bind]
    ) -> Bind:
        match source:
            case HostPath():
                return self._host_path(source)
            case SandboxPath():
                return _sandbox_path(source, user, owned)
            case NamedVolume():
                return self._named_volume(source, user)
            case SecretFile() if self.has_secrets:
                return Bind(
                    source.where, SecretStore(self.work_dir).path_of([container_id], source)
                )
            case SecretFile():
                path = SecretStore(self.work_dir).write([container_id], source, user.uid, user.gid)
                return Bind(source.where, path)

    def _named_volume(self, source: NamedVolume, user: User) -> Bind:
        private = self.private_volumes
        path = Path(
            create_named_volume(source, self.work_dir, (user.uid, user.gid), private=private)
        )
        # File permissions do not keep another user out of the volume, because runc creates mount
        # points and enters directories as root. Check the owner explicitly.
        if private and user.uid not in (0, path.stat().st_uid):
            field = f"{source.where}.source.docker_volume.name"
            raise InvalidValue(field, source.name, "belongs to another user")
        return Bind(source.where, path)

    def _host_path(self, source: HostPath) -> Bind:
        path = Path(source.path)
        prefix = max(filter(path.is_relative_to, self.host_paths), default=None)
        if prefix is None:
            allowed = ", ".join(map(str, self.host_paths)) or "none are set"
            text = f"is not below this agent's --image-host-paths ({allowed})"
            raise InvalidValue(source.field, source.path, text)
        beneath = path.relative_to(prefix)
        real, work_dir = prefix.resolve() / beneath, Path(self.work_dir).resolve()
        if real.is_relative_to(work_dir) or work_dir.is_relative_to(real):
            raise InvalidValue(source.field, source.path, "overlaps the agent's work directory")
        return Bind(source.field, prefix, "/".join(beneath.parts), is_host_path=True)


def _sandbox_path(source: SandboxPath, user: User, owned: dict[str, Bind]) -> Bind:
    """Return the mount source for a sandbox path, which may be inside a persistent volume."""
    path = Path(SANDBOX, *source.parts)
    target = max(filter(path.is_relative_to, owned), key=len)
    parent, beneath = owned[target], "/".join(path.relative_to(target).parts)
    if beneath and not parent.read_only:
        with open_root(str(parent.base)) as root:
            make_source(root, beneath, user.uid, user.gid, field=source.field)
    return replace(parent, field=source.field, beneath=beneath)


def _add(found: dict[str, Bind], field: str, target: str, bind: Bind) -> None:
    if target in found or target in ("/", "/dev", "/proc", INIT, AGENT, CA):
        raise InvalidValue(field, target, "is already mounted")
    found[target] = bind
