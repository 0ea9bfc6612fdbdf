"""Symlinks that expose volumes inside a sandbox.

Tasks control their sandboxes and the caller may be root. Paths are therefore opened one component
at a time, symlinks are not followed, and existing files are not modified. The links grant no
access, because the task follows them with its own permissions.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from agent.core.resources.sandbox_paths import Link, split_link_path, split_relative_path
from agent.os_level.sandbox import closing
from mesos_py.errors import InvalidValue

_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
# New directories are private until they have been chowned.
_PRIVATE_MODE: Final = 0o700
_FINAL_MODE: Final = 0o755
_PERMISSION_BITS: Final = 0o777


@dataclass(frozen=True)
class SandboxDir:
    """An open sandbox directory, with its path and the owner for new entries."""

    fd: int
    path: str
    uid: int
    gid: int


def link_all(links: Iterable[Link], own: SandboxDir, parent: SandboxDir | None = None) -> None:
    """Create volume symlinks in the sandbox `own`, and any missing source directories.

    `parent` is the source sandbox for PARENT volumes. Raises InvalidValue at the first failure,
    leaving earlier links in place.
    """
    for link in links:
        source = parent if link.in_parent else own
        assert source is not None
        make_source(source.fd, link.path, source.uid, source.gid, field=link.path_field)
        target = "/".join((source.path, *split_relative_path(link.path_field, link.path)))
        at = f"{link.where}.container_path"
        link_volume(own.fd, link.container_path, target, own.uid, own.gid, field=at)


def link_volume(
    sandbox: int,
    container_path: str,
    target: str,
    uid: int,
    gid: int,
    *,
    field: str = "container_path",
) -> None:
    """Create a symlink to `target` at `container_path` under the directory `sandbox`.

    Missing parents are created, owned by `uid` and `gid`. An identical link is accepted. Raises
    InvalidValue for `field` if the path is occupied, escapes the sandbox, traverses a symlink or
    file, or cannot be created.
    """
    names = split_link_path(field, container_path)
    with (
        _translate_errors(field, container_path),
        closing(_make_directories(sandbox, names[:-1], uid, gid)) as parent,
    ):
        try:
            os.symlink(target, names[-1], dir_fd=parent)
        except FileExistsError:
            if not is_link_to(parent, names[-1], target):
                raise
            # An earlier launch attempt created the link.


def make_source(
    sandbox: int, path: str, uid: int, gid: int, *, field: str = "source.sandbox_path.path"
) -> None:
    """Ensure that `path` exists under `sandbox`, creating directories owned by `uid` and `gid`.

    An existing final component may be of any type, such as a symlink to a persistent volume. Raises
    InvalidValue as `link_volume` does.
    """
    names = split_relative_path(field, path)
    with (
        _translate_errors(field, path),
        closing(_make_directories(sandbox, names[:-1], uid, gid)) as parent,
    ):
        with contextlib.suppress(FileNotFoundError):
            os.stat(names[-1], dir_fd=parent, follow_symlinks=False)
            return
        # A directory that was created concurrently is reused.
        os.close(_ensure_directory(parent, names[-1], uid, gid))


@contextlib.contextmanager
def _translate_errors(field: str, path: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno == errno.EEXIST:
            text = "already exists"
        elif error.errno in (errno.ELOOP, errno.ENOTDIR):
            text = "traverses a link or a file"
        else:
            text = f"cannot be created: {error.strerror}"
        raise InvalidValue(field, path, text) from None


def _make_directories(root: int, names: tuple[str, ...], uid: int, gid: int) -> int:
    """Create the directories `names` under `root` and return the last one's descriptor."""
    fd = os.dup(root)
    for name in names:
        try:
            below = _ensure_directory(fd, name, uid, gid)
        finally:
            os.close(fd)
        fd = below
    return fd


def _ensure_directory(parent: int, name: str, uid: int, gid: int) -> int:
    """Open a subdirectory, creating and chowning it if it is missing."""
    try:
        os.mkdir(name, _PRIVATE_MODE, dir_fd=parent)
    except FileExistsError:
        return os.open(name, _DIRECTORY, dir_fd=parent)
    fd = os.open(name, _DIRECTORY, dir_fd=parent)
    try:
        found = os.fstat(fd)
        # A task may have swapped in another directory, which must not be chowned. It cannot obtain
        # one that is ours with mode 0700. Ignore an inherited setgid bit.
        if (found.st_uid, found.st_mode & _PERMISSION_BITS) == (os.geteuid(), _PRIVATE_MODE):
            if (found.st_uid, found.st_gid) != (uid, gid):
                os.fchown(fd, uid, gid)
            os.fchmod(fd, _FINAL_MODE)
    except BaseException:
        os.close(fd)
        raise
    return fd


def is_link_to(parent: int, name: str, target: str) -> bool:
    """Return whether `name` is a symlink to `target`.

    Real paths are compared too, because an earlier run may have used another path to the work
    directory.
    """
    try:
        found = os.readlink(name, dir_fd=parent)
    except OSError:
        return False
    return found == target or os.path.realpath(found) == os.path.realpath(target)
