"""Assemble a container's mounts in a mount namespace of its own.

Nothing is ever mounted in the agent's namespace. The kernel removes the mounts when the container's
last process exits, so no crash can leave one behind.
"""

from __future__ import annotations

import asyncio
import errno
import io
import os
import threading
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import Future
from pathlib import Path
from typing import Final

from agent.containers.images.binds import Bind
from agent.os_level.sandbox import closing
from agent.os_level.users import User, retry_as
from mesos_py.base import syscalls
from mesos_py.errors import InvalidValue

CGROUPS: Final = Path("/sys/fs/cgroup")
_CLONE_NEWNS: Final = 0x20000
# Flags for mount(2). _READ_ONLY and NODEV have the same values in mount_setattr(2).
_READ_ONLY: Final = 0x1
NODEV: Final = 0x4
_RBIND: Final = 0x5000
_RSLAVE: Final = 0x84000


async def in_new_namespace(work: Callable[[], None]) -> io.FileIO:
    """Run `work` in a new mount namespace, and return a file that keeps the namespace alive.

    `work` gets a thread of its own, because the thread cannot return to the agent's namespace. The
    separate thread also keeps a hung file server from delaying other launches.
    """
    done: Future[io.FileIO] = Future()

    def run() -> None:
        if not done.set_running_or_notify_cancel():
            return
        try:
            syscalls.unshare(_CLONE_NEWNS)
            syscalls.mount("", "/", "", _RSLAVE)
            # Make the cgroup mounts read-only, so that runc cannot create cgroups and stays in the
            # cgroups that the isolators made.
            syscalls.restrict_mounts(str(CGROUPS), _READ_ONLY)
            work()
            done.set_result(io.FileIO("/proc/thread-self/ns/mnt"))
        except Exception as error:
            done.set_exception(error)

    threading.Thread(target=run, name="mounts", daemon=True).start()
    return await asyncio.wrap_future(done)


def mount_binds(bundle: Path, binds: Mapping[str, Bind], user: User) -> list[tuple[str, str]]:
    """Mount each source inside the bundle, and return (mount point, target) pairs for runc.

    A task could replace a source with a symlink before runc mounts it, but cannot change a mount
    point in the bundle. `user` is the task's user on the host, never an ID that the image chose.
    Call this only through `in_new_namespace`.
    """
    found = []
    for number, (target, bind) in enumerate(binds.items()):
        place = bundle / f"bind{number}"
        with closing(_open(bind, user)) as fd:
            source = Path(f"/proc/self/fd/{fd}")
            (place.mkdir if source.is_dir() else place.touch)()
            syscalls.mount(str(source), str(place), "", _RBIND)
        syscalls.restrict_mounts(str(place), NODEV | (_READ_ONLY if bind.read_only else 0))
        found.append((str(place), target))
    return found


def is_closed_to_root(path: str, mounted: Iterable[tuple[str, str]]) -> bool:
    """Return whether a path in the container is in a volume where root may not look it up."""
    places = {target: place for place, target in mounted if Path(path).is_relative_to(target)}
    if (target := max(places, key=len, default=path)) != path:
        try:
            os.close(_open_below(places[target], path[len(target) :], syscalls.RESOLVE_IN_ROOT))
        except OSError as error:
            return isinstance(error, PermissionError)
    return False


def _open_below(base: str | Path, beneath: str, resolve: int = syscalls.RESOLVE_NO_SYMLINKS) -> int:
    if not beneath:
        return os.open(base, os.O_PATH)
    with closing(os.open(base, os.O_PATH | os.O_DIRECTORY)) as root:
        return syscalls.open_path(root, beneath, resolve)


def _open(bind: Bind, user: User) -> int:
    try:
        return retry_as(user, lambda: _open_below(bind.base, bind.beneath))
    except OSError as error:
        reason = f"cannot be mounted: {error.strerror}"
        if error.errno == errno.ELOOP:
            reason = "leads through a symbolic link; name the link's target instead"
        raise InvalidValue(bind.field, str(bind.base / bind.beneath), reason) from None
