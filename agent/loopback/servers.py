"""Find the host's loopback servers, and tell those of tasks from all others. Blocks."""

from __future__ import annotations

import contextlib
import functools
import os
import socket
from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

import psutil

from agent.os_level.processes import container_of
from mesos_py.base.procfs import read_file, stat_fields
from mesos_py.host import socket_owners
from mesos_py.model import open_loopback

_OPEN: Final = f"{open_loopback.VARIABLE}=".encode()


class Server(NamedTuple):
    """A TCP port on a loopback address, and the user who listens there."""

    uid: int
    port: int


class _Holder(NamedTuple):
    """A process that has a socket open, and the path of that descriptor in /proc."""

    pid: int
    path: str
    # Whether the process asks for its servers to be open to everyone.
    is_open: bool


class Servers:
    """Surveys the listening sockets. It remembers their processes, because a search is slow."""

    def __init__(self, hostname: str) -> None:
        self._hostname = hostname
        self._holders: dict[int, _Holder] = {}

    @functools.cached_property
    def _host_ips(self) -> set[str]:
        """The addresses of `$HOST`, at which services listen for everyone."""
        with contextlib.suppress(OSError, UnicodeError):
            found = socket.getaddrinfo(self._hostname, None, type=socket.SOCK_STREAM)
            return {str(each[4][0]) for each in found}
        return set()

    def _is_host_ip(self, ip: str) -> bool:
        # Most servers are at localhost, and need no lookup of the name.
        return ip not in ("127.0.0.1", "::1") and ip in self._host_ips

    def survey(
        self, supervisors: Collection[int], mains: Collection[int]
    ) -> tuple[set[Server], set[Server]]:
        """Return the private servers of tasks, and the servers outside. Raises OSError.

        A task's server counts as outside if the task asks for that, or listens at `$HOST`.
        `supervisors` are the processes that adopt the orphans of tasks, and `mains` are the main
        processes of the containers. A server whose process cannot be found is in neither set.
        """
        listening = {each.inode: each for each in socket_owners.listeners() if each.ip.is_loopback}
        self._holders = {
            inode: holder
            for inode, holder in self._holders.items()
            if inode in listening and _socket_at(holder.path) == inode
        }
        if missing := {i: each.uid for i, each in listening.items() if i not in self._holders}:
            self._holders |= _search(missing)
        # A process from `docker exec` shares only the cgroups with its container's main process.
        cgroups = set(map(_cgroups, mains)) - {_cgroups(os.getpid()), b""}
        inside, outside = set(), set()
        for inode, holder in self._holders.items():
            found, lineage = listening[inode], list(_lineage(holder.pid))
            server = Server(found.uid, found.port)
            if holder.is_open or self._is_host_ip(str(found.ip)):
                outside.add(server)
            elif (
                any(pid in supervisors for pid in lineage[1:])
                or any(pid in mains for pid in lineage)
                or _cgroups(holder.pid) in cgroups
            ):
                inside.add(server)
            elif lineage[-1:] == [0]:  # Otherwise, a process has exited during the walk.
                outside.add(server)
        # One user can have the same port on several loopback addresses.
        return inside, outside - inside


def _search(sought: dict[int, int]) -> dict[int, _Holder]:
    """Find a holder for each socket in `sought`, which maps inodes to their users."""
    users, found = set(sought.values()), {}
    # A server that has dropped its privileges no longer runs as its socket's user.
    for pid in sorted(psutil.pids(), key=lambda pid: (_user_of(pid) not in users, -pid)):
        with contextlib.suppress(OSError), os.scandir(f"/proc/{pid}/fd") as descriptors:
            for each in descriptors:
                if (inode := _socket_at(each.path)) in sought:
                    found[inode] = _Holder(pid, each.path, container_of(pid, _OPEN) == "1")
        if len(found) == len(sought):
            break
    return found


def _socket_at(path: str) -> int:
    """Return the inode of the socket behind a descriptor in /proc, or 0."""
    with contextlib.suppress(OSError):
        # Unlike stat, this does not wait for a file's server if the descriptor is not a socket.
        if (target := os.readlink(path)).startswith("socket:["):  # noqa: PTH115
            return int(target.removeprefix("socket:[").removesuffix("]"))
    return 0


def _user_of(pid: int) -> int | None:
    with contextlib.suppress(OSError):
        return os.stat(f"/proc/{pid}").st_uid  # noqa: PTH116
    return None


def _lineage(pid: int) -> Iterator[int]:
    """Yield a process and its ancestors, and last 0, which is the parent of the first process."""
    yield pid
    while pid and len(fields := stat_fields(pid)) > 1:
        pid = int(fields[1])
        yield pid


def _cgroups(pid: int) -> bytes:
    with contextlib.suppress(OSError):
        return read_file(f"/proc/{pid}/cgroup")
    return b""
