"""Crash-safe storage of persistent volumes under the agent's work directory.

    volumes/roles/ROLE/ID                    volume data ("/" in a role becomes " ")
    volumes/.destroyed/GENERATION/ROLE/ID    destroyed, but possibly not yet checkpointed
    volumes/.trash                           being deleted

Directories and the checkpoint cannot be changed atomically, so directories change first. A destroy
that was not checkpointed is rolled back at the next start. Every checkpointed volume therefore
keeps its data across a crash.

Tasks write to volumes and the agent may be root, so symlinks are never followed.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
import threading
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from agent.core.state.volume_mounts import VolumeKey
from agent.os_level.sandbox import (
    check_part,
    closing,
    new_directory,
    open_directory,
    open_root,
    own_mode,
    parent_mode,
)
from agent.os_level.tree_removal import Trash, make_removable, mounted_beneath
from mesos_py.errors import Conflict, HostNotReady, InvalidValue, Unavailable
from mesos_py.telemetry import logs

log = logs.get("agent.volumes")

# The operator may make this a symlink to another disk.
VOLUMES: Final = "volumes"
ROLES: Final = "roles"
DESTROYED: Final = ".destroyed"
TRASH: Final = ".trash"

_MAX_NAMED: Final = 5
# rmdir errors which mean that the path is occupied.
_OCCUPIED: Final = frozenset({errno.EEXIST, errno.ENOTEMPTY, errno.ENOTDIR, errno.EBUSY})


class _Destroyed(NamedTuple):
    """A volume directory in `.destroyed`."""

    key: VolumeKey
    generation: int


def _parts(key: VolumeKey) -> tuple[str, ...]:
    """Return a volume's path components under `volumes/`. Raises ValueError."""
    # Role names cannot contain spaces.
    role = key.role.replace("/", " ")
    return ROLES, check_part(role), check_part(key.volume_id)


def path_of(work_dir: str, key: VolumeKey) -> str:
    """Return the full path of a volume. Raises ValueError."""
    return "/".join((work_dir, VOLUMES, *_parts(key)))


def _destroyed_parts(destroyed: _Destroyed) -> tuple[str, ...]:
    return DESTROYED, str(destroyed.generation), *_parts(destroyed.key)[1:]


class VolumeStore:
    """The volume directories of a work directory. `erase` must run in a worker thread."""

    def __init__(self, work_dir: str) -> None:
        self._work_dir = work_dir
        self._erasing = threading.Lock()

    def path_of(self, key: VolumeKey) -> str:
        return path_of(self._work_dir, key)

    def chown(self, key: VolumeKey, uid: int, gid: int) -> None:
        """Chown a volume's top directory only. Raise Unavailable if it is missing."""
        try:
            with self._volumes() as root, closing(open_directory(root, _parts(key))) as fd:
                found = os.fstat(fd)
                if (found.st_uid, found.st_gid) != (uid, gid):
                    os.fchown(fd, uid, gid)
        except OSError as error:
            raise _unavailable("cannot be used", key, error) from None

    @property
    def used(self) -> bool:
        """Whether a volume has ever been created."""
        return Path(self._work_dir, VOLUMES).exists()

    @contextlib.contextmanager
    def _volumes(self) -> Iterator[int]:
        """Open the `volumes` directory. Raises FileNotFoundError if it was never created."""
        with open_root(f"{self._work_dir}/{VOLUMES}") as fd:
            yield fd

    # --- VolumeStorage ---------------------------------------------------------------------------

    def create(self, volumes: Sequence[VolumeKey]) -> None:
        """Create and fsync empty volume directories, either all or none.

        An existing empty directory is left over from a crash and is replaced.
        """
        done: list[VolumeKey] = []
        try:
            with open_root(self._work_dir) as work_dir:
                _make(work_dir, VOLUMES)
            with self._volumes() as root:
                parents = _ParentDirectories(root)
                for key in volumes:
                    self._create(parents, key)
                    done.append(key)
                parents.sync()
        except (OSError, Conflict) as error:
            self._undo_create(done)
            if isinstance(error, Conflict):
                raise
            raise _unavailable("cannot be created", _failed_volume(volumes, done), error) from None

    def _create(self, parents: _ParentDirectories, key: VolumeKey) -> None:
        *above, name = _parts(key)
        with closing(parents.open(above)) as parent:
            try:
                # Recreate it, because it may have been chowned.
                os.rmdir(name, dir_fd=parent)
            except FileNotFoundError:
                pass
            except OSError as error:
                if error.errno not in _OCCUPIED:
                    raise
                text = f"{self.path_of(key)} already exists and cannot be used ({error.strerror})"
                hint = "it belongs to no known volume: save any data in it and remove it"
                raise Conflict(f"{text}; {hint}", field="volumes") from None
            os.close(new_directory(parent, name, own_mode(parent)))

    def _undo_create(self, done: list[VolumeKey]) -> None:
        for key in done:
            *above, name = _parts(key)
            # A leftover empty directory is harmless.
            with contextlib.suppress(OSError), self._volumes() as root:
                with closing(open_directory(root, above)) as parent:
                    os.rmdir(name, dir_fd=parent)

    def destroy(self, volumes: Sequence[VolumeKey], generation: int) -> None:
        """Move volumes to `.destroyed`, either all or none. Raise Conflict if one has a mount."""
        self._require_unmounted(volumes)
        begun: list[_Destroyed] = []
        try:
            with self._volumes() as root:
                parents = _ParentDirectories(root)
                for key in volumes:
                    # Record it first, so that a partial move is rolled back too.
                    begun.append(_Destroyed(key, generation))
                    self._move_to_destroyed(parents, begun[-1])
                parents.sync()
        except OSError as error:
            self._undo_destroy(begun)
            key = begun[-1].key if begun else volumes[0]
            raise _unavailable("cannot be destroyed", key, error) from None

    def _require_unmounted(self, volumes: Sequence[VolumeKey]) -> None:
        root = f"{self._work_dir}/{VOLUMES}"
        mounts = sorted(mounted_beneath(Path(root)))
        base = os.path.realpath(root)
        for key in volumes if mounts else ():
            path = "/".join((base, *_parts(key)))
            for mount in mounts:
                if mount == path or mount.startswith(path + "/"):
                    text = f"the volume {key} cannot be destroyed: {mount} is a mount"
                    raise Conflict(f"{text}; unmount it first", field="volumes")

    def _move_to_destroyed(self, parents: _ParentDirectories, destroyed: _Destroyed) -> None:
        *above, name = _parts(destroyed.key)
        with (
            # This is also the fsync order: the new name is durable before the old one goes.
            closing(parents.open(_destroyed_parts(destroyed)[:-1])) as target,
            closing(parents.open(above)) as source,
        ):
            try:
                os.rename(name, name, src_dir_fd=source, dst_dir_fd=target)
            except FileNotFoundError:
                # Removed externally.
                log.warning("volume was gone before it was destroyed", volume=str(destroyed.key))
            except PermissionError:
                # Permissions or immutable flags must not prevent destruction.
                make_removable(source, name)
                os.rename(name, name, src_dir_fd=source, dst_dir_fd=target)

    def _undo_destroy(self, begun: list[_Destroyed]) -> None:
        for destroyed in begun:
            try:
                with self._volumes() as root:
                    if not _exists(root, destroyed.key):
                        self._restore(root, destroyed)
            except OSError as error:
                # The next start restores it.
                log.error("failed to restore volume", volume=str(destroyed.key), error=error)

    def _restore(self, root: int, destroyed: _Destroyed) -> None:
        *above, name = _parts(destroyed.key)
        with (
            closing(open_directory(root, _destroyed_parts(destroyed)[:-1])) as source,
            closing(_ParentDirectories(root).open(above)) as target,
        ):
            # A replacement created after the destroy was not checkpointed either.
            with contextlib.suppress(FileNotFoundError):
                os.rmdir(name, dir_fd=target)
            os.rename(name, name, src_dir_fd=source, dst_dir_fd=target)
            os.fsync(target)
            os.fsync(source)

    # ---- Erasing -------------------------------------------------------------------

    def erase(self, generations: Collection[int]) -> list[OSError]:
        """Delete the volumes destroyed in these checkpointed generations, and leftover trash.

        Returns the errors for entries that remain, which the next call retries. Raises OSError.
        """
        with self._erasing, contextlib.ExitStack() as stack:
            try:
                root = stack.enter_context(self._volumes())
            except FileNotFoundError:
                return []
            trash = Trash(root, TRASH)
            stack.callback(trash.close)
            for fd in _open_if_exists(root, (DESTROYED,)):
                for name in map(str, generations):
                    # The operation may have had nothing to move.
                    with contextlib.suppress(FileNotFoundError):
                        trash.take(fd, name)
            # A bind mount may have been added since the volume was destroyed.
            for mount in sorted(mounted_beneath(Path(self._work_dir, VOLUMES, TRASH))):
                return [OSError(errno.EBUSY, "is a mount point inside a destroyed volume", mount)]
            return trash.empty()

    # --- Recovery --------------------------------------------------------------------------------

    def recover(self, known: Collection[VolumeKey], generation: int) -> list[str]:
        """Reconcile the directories with the checkpointed volumes and `generation` at start-up.

        Returns the paths of unknown non-empty directories, which are left alone. Raises
        InvalidValue if a volume's directory is missing, so that data loss is never silent.
        """
        try:
            with self._volumes() as root:
                self._resolve_destroyed(root, known, generation)
                self._require_all(root, known)
                return self._unknown_directories(root, known)
        except FileNotFoundError:
            if not known:
                return []
            raise _missing([self.path_of(key) for key in sorted(known)]) from None
        except OSError as error:
            text = f"cannot be recovered: {error.strerror} ({error.filename or 'no name'})"
            raise InvalidValue("volumes", f"{self._work_dir}/{VOLUMES}", text) from None

    def _resolve_destroyed(self, root: int, known: Collection[VolumeKey], generation: int) -> None:
        """Restore or trash everything in `.destroyed`, so that generation numbers can be reused."""
        for fd in _open_if_exists(root, (DESTROYED,)):
            entries = sorted(_list_destroyed(fd), key=lambda each: each.generation)
            to_restore: dict[VolumeKey, _Destroyed] = {}
            for each in entries:
                if each.key not in known:
                    continue
                if each.generation > generation:
                    # The earliest is the checkpointed volume. Later ones were created after it.
                    to_restore.setdefault(each.key, each)
                elif not _exists(root, each.key):
                    # The rollback of a failed destroy did not complete.
                    to_restore[each.key] = each
            trash = Trash(root, TRASH)
            try:
                # Trash these first, so that after another crash they do not look like the earliest.
                for each in entries:
                    if to_restore.get(each.key) != each:
                        self._move_to_trash(root, trash, each)
                for each in to_restore.values():
                    log.warning(
                        "restoring volume whose destruction was not checkpointed",
                        volume=str(each.key),
                    )
                    self._restore(root, each)
                for name in _names(fd):
                    trash.take(fd, name)
            finally:
                trash.close()

    def _move_to_trash(self, root: int, trash: Trash, destroyed: _Destroyed) -> None:
        with closing(open_directory(root, _destroyed_parts(destroyed)[:-1])) as parent:
            trash.take(parent, destroyed.key.volume_id)
            os.fsync(parent)

    def _require_all(self, root: int, known: Collection[VolumeKey]) -> None:
        missing: list[str] = []
        for key in sorted(known):
            if not _exists(root, key):
                missing.append(self.path_of(key))
        if missing:
            raise _missing(missing)

    def _unknown_directories(self, root: int, known: Collection[VolumeKey]) -> list[str]:
        """Return the directories of unknown volumes, after removing empty ones left by a crash."""
        paths = {_parts(key) for key in known}
        found: list[str] = []
        for roles in _open_if_exists(root, (ROLES,)):
            for role in sorted(_names(roles)):
                for fd in _open_if_exists(roles, (role,)):
                    for name in sorted(_names(fd)):
                        path = (ROLES, role, name)
                        if path not in paths and not _try_rmdir(fd, name):
                            found.append("/".join((self._work_dir, VOLUMES, *path)))
        return found


def _names(fd: int) -> list[str]:
    with os.scandir(fd) as entries:
        return [entry.name for entry in entries]


def _exists(root: int, key: VolumeKey) -> bool:
    """Return whether a volume's directory exists, even if it is unreadable."""
    *above, name = _parts(key)
    for fd in _open_if_exists(root, above):
        with contextlib.suppress(FileNotFoundError):
            return stat.S_ISDIR(os.stat(name, dir_fd=fd, follow_symlinks=False).st_mode)
    return False


def _try_rmdir(parent: int, name: str) -> bool:
    try:
        os.rmdir(name, dir_fd=parent)
    except OSError:
        return False
    return True


def _open_if_exists(root: int, parts: Sequence[str]) -> Iterator[int]:
    """Yield the directory's descriptor once, or nothing if it does not exist."""
    try:
        fd = open_directory(root, parts)
    except FileNotFoundError, NotADirectoryError:
        return
    with closing(fd):
        yield fd


def _list_destroyed(fd: int) -> Iterator[_Destroyed]:
    """Yield the volumes in `.destroyed`, ignoring unrelated entries."""
    for generation in filter(str.isdigit, _names(fd)):
        for roles in _open_if_exists(fd, (generation,)):
            for role in _names(roles):
                for names in _open_if_exists(roles, (role,)):
                    for name in _names(names):
                        yield _Destroyed(VolumeKey(role.replace(" ", "/"), name), int(generation))


class _ParentDirectories:
    """Creates the parent directories for one operation and fsyncs each of them once."""

    def __init__(self, root: int) -> None:
        self._root = root
        # Directories to fsync, parents first.
        self._changed: dict[tuple[str, ...], None] = {}

    def open(self, parts: Sequence[str]) -> int:
        """Open or create a directory, and mark it and its ancestors for fsync."""
        fd = os.dup(self._root)
        for depth, part in enumerate(parts):
            try:
                # Even an existing directory may not have been fsynced before a crash.
                self._changed[tuple(parts[:depth])] = None
                with contextlib.suppress(FileExistsError):
                    os.close(new_directory(fd, part, parent_mode(fd)))
                below = open_directory(fd, (part,))
            finally:
                os.close(fd)
            fd = below
        self._changed[tuple(parts)] = None
        return fd

    def sync(self) -> None:
        """Fsync all marked directories."""
        for parts in self._changed:
            with closing(open_directory(self._root, parts)) as fd:
                os.fsync(fd)


def _failed_volume(volumes: Sequence[VolumeKey], done: Sequence[object]) -> VolumeKey:
    """Return the volume that failed, or the last one if the final fsync did."""
    return volumes[min(len(done), len(volumes) - 1)]


def _make(parent: int, name: str) -> None:
    with contextlib.suppress(FileExistsError):
        os.close(new_directory(parent, name, parent_mode(parent)))
    # Even an existing directory may not have been fsynced before a crash.
    os.fsync(parent)


def _unavailable(what: str, key: VolumeKey, error: OSError) -> Unavailable:
    return Unavailable(f"the volume {key} {what}: {error.strerror}", field="volumes")


def _missing(paths: list[str]) -> InvalidValue:
    shown = ", ".join(paths[:_MAX_NAMED])
    if len(paths) > _MAX_NAMED:
        shown += f" and {len(paths) - _MAX_NAMED} more"
    text = (
        f"these directories may have held task data: {shown}; mount or restore them, or create an "
        "empty directory for each to continue without the data"
    )
    return HostNotReady("volumes", f"{len(paths)} missing", text)
