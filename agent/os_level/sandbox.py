"""Safe creation and opening of task sandboxes under the agent's work directory.

Tasks control their sandboxes and the agent may be root, so every path is opened one component at a
time from a directory descriptor, without following symlinks.

The warden imports this module, so it may only depend on the standard library.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from collections.abc import Iterable, Iterator
from typing import Final

MODE: Final = 0o750
# The permission bits that let other users list a directory.
LISTABLE: Final = stat.S_IRGRP | stat.S_IROTH
STDOUT: Final = "stdout"
STDERR: Final = "stderr"
LATEST: Final = "latest"
# Sandbox subdirectories for task group members and for nested containers.
TASKS: Final = "tasks"
CONTAINERS: Final = "containers"
# A runc container's writable overlay layer is in WORK_DIR/BUNDLES/CONTAINER_ID/UPPER.
BUNDLES: Final = "bundles"
UPPER: Final = "upper"
# The runc bundle of a set-up step or sidecar is named CONTAINER_ID+NAME.
BUNDLE_SEPARATOR: Final = "+"
# A container with set-up steps or sidecars has the directory WORK_DIR/SUPERVISORS/CONTAINER_ID.
SUPERVISORS: Final = "supervisors"

_CREATE_TRIES: Final = 5

_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_APPEND: Final = (
    os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK
)
# Non-blocking, so that a FIFO created by a task cannot hang the open.
_READ: Final = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC


def check_part(part: str) -> str:
    """Return `part` if it is a plain file name; otherwise raise ValueError."""
    if not part or part in (".", "..") or "/" in part or "\0" in part:
        raise ValueError(f"{part!r} is not a valid path component")
    return part


@contextlib.contextmanager
def open_root(path: str) -> Iterator[int]:
    """Open a trusted directory, following symlinks, and yield its descriptor."""
    with closing(os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)) as fd:
        yield fd


@contextlib.contextmanager
def closing(fd: int) -> Iterator[int]:
    """Yield `fd` and close it on exit."""
    try:
        yield fd
    finally:
        os.close(fd)


def create(root: int, parts: Iterable[str], uid: int, gid: int) -> int:
    """Create the sandbox `parts` under the directory `root` and return its descriptor.

    The sandbox is owned by `uid` and `gid`, and its ancestors by the agent. Existing directories
    are reused. A top-level sandbox also gets a sibling `latest` symlink.
    """
    names = [check_part(part) for part in parts]
    for _ in range(_CREATE_TRIES - 1):
        # The garbage collector may remove an empty parent between two steps.
        with contextlib.suppress(FileNotFoundError):
            return _create_once(root, names, uid, gid)
    return _create_once(root, names, uid, gid)


def _create_once(root: int, names: list[str], uid: int, gid: int) -> int:
    *above, name = names
    parent = os.dup(root)
    try:
        for part in above:
            parent = _swap(parent, _ensure_directory(parent, part))
        is_nested = above[-1:] in ([TASKS], [CONTAINERS])
        fd = _ensure_directory(parent, name, MODE if is_nested else own_mode(parent))
        try:
            _chown(fd, uid, gid)
            if not is_nested:
                _replace_symlink(parent, LATEST, name)
        except BaseException:
            os.close(fd)
            raise
        return fd
    finally:
        os.close(parent)


def parent_mode(above: int) -> int:
    """Return the mode for a new subdirectory of `above` that will hold sandboxes or volumes.

    `above` is a directory descriptor. The mode is 0711 if other users can enter that directory but
    not list it, and 0755 otherwise.
    """
    mode = os.fstat(above).st_mode
    return 0o711 if mode & (stat.S_IXGRP | stat.S_IXOTH) and not mode & LISTABLE else 0o755


def own_mode(above: int) -> int:
    """Return the mode for a new sandbox or volume in the directory descriptor `above`.

    `--isolate-users` makes that directory unlistable. The owner's group then gets no access,
    because accounts from a directory service often share one primary group.
    """
    return MODE if parent_mode(above) & LISTABLE else stat.S_IRWXU


def without_group(mode: int) -> int:
    """Remove the group's permissions from a mode, unless write access shows that it is shared."""
    return stat.S_IMODE(mode if mode & stat.S_IWGRP else mode & ~stat.S_IRWXG)


def open_output(sandbox: int, name: str, uid: int, gid: int) -> int:
    """Open or create a task's log file for appending, and chown it to the task's user.

    A hard link to another user's file fails with EACCES, because chown would give it away.
    """
    fd = os.open(check_part(name), _APPEND, 0o644, dir_fd=sandbox)
    try:
        found = os.fstat(fd)
        if not stat.S_ISREG(found.st_mode):
            raise OSError(errno.EINVAL, "is not a regular file", name)
        if found.st_nlink > 1 and (found.st_uid, found.st_gid) != (uid, gid):
            raise OSError(errno.EACCES, "is a hard link to another user's file", name)
        _chown(fd, uid, gid)
        # Tasks expect blocking output.
        os.set_blocking(fd, True)
    except BaseException:
        os.close(fd)
        raise
    return fd


def open_directory(root: int, parts: Iterable[str]) -> int:
    """Open the directory `parts` under `root` without following symlinks. Raises OSError."""
    fd = os.dup(root)
    for part in parts:
        try:
            fd = _swap(fd, os.open(check_part(part), _DIRECTORY, dir_fd=fd))
        except BaseException:
            os.close(fd)
            raise
    return fd


def make_directory(root: int, parts: Iterable[str], uid: int, gid: int) -> int:
    """Open the directory `parts` under `root`, creating and chowning each component."""
    fd = os.dup(root)
    for part in parts:
        try:
            fd = _swap(fd, _ensure_directory(fd, check_part(part), MODE))
            _chown(fd, uid, gid)
        except BaseException:
            os.close(fd)
            raise
    return fd


def open_file(sandbox: int, parts: list[str]) -> int:
    """Open a regular file in the sandbox for reading.

    Raises ValueError for an invalid component. Raises OSError with ELOOP or ENOTDIR for a symlink,
    and with EACCES for a special file or a hard link to another user's file.
    """
    parent = open_directory(sandbox, parts[:-1])
    try:
        fd = os.open(check_part(parts[-1]), _READ, dir_fd=parent)
    finally:
        os.close(parent)
    try:
        found = os.fstat(fd)
        if not stat.S_ISREG(found.st_mode):
            raise OSError(errno.EACCES, "is not a regular file", parts[-1])
        if found.st_nlink > 1 and found.st_uid != os.fstat(sandbox).st_uid:
            raise OSError(errno.EACCES, "is a hard link to another user's file", parts[-1])
    except BaseException:
        os.close(fd)
        raise
    return fd


def _ensure_directory(parent: int, name: str, mode: int | None = None) -> int:
    """Open a directory, or create it with `mode`, which defaults to `parent_mode`."""
    try:
        return os.open(name, _DIRECTORY, dir_fd=parent)
    except FileNotFoundError:
        # A concurrent launch may create it first.
        with contextlib.suppress(FileExistsError):
            return new_directory(parent, name, parent_mode(parent) if mode is None else mode)
        return os.open(name, _DIRECTORY, dir_fd=parent)


def new_directory(parent: int, name: str, mode: int) -> int:
    """Create a directory with exactly `mode`, ignoring the umask, and return its descriptor.

    `parent` must be controlled by the agent. Raises OSError, including FileExistsError.
    """
    os.mkdir(name, mode, dir_fd=parent)
    fd = os.open(name, _DIRECTORY, dir_fd=parent)
    try:
        os.fchmod(fd, mode)
    except BaseException:
        os.close(fd)
        raise
    return fd


def _chown(fd: int, uid: int, gid: int) -> None:
    found = os.fstat(fd)
    if (found.st_uid, found.st_gid) != (uid, gid):
        os.fchown(fd, uid, gid)


def _replace_symlink(parent: int, link: str, target: str) -> None:
    try:
        os.symlink(target, link, dir_fd=parent)
    except FileExistsError:
        # With isolators, the agent has already created the sandbox when the warden opens it.
        with contextlib.suppress(OSError):
            if os.readlink(link, dir_fd=parent) == target:
                return
        temporary = f".{link}-{target}"
        with contextlib.suppress(FileExistsError):
            os.symlink(target, temporary, dir_fd=parent)
        os.replace(temporary, link, src_dir_fd=parent, dst_dir_fd=parent)


def _swap(old: int, new: int) -> int:
    os.close(old)
    return new
