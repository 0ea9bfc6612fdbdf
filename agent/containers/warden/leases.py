"""The warden's leases on pauses, which thaw a container even if the agent has died.

The agent takes a lease before it freezes a container, and releases the lease after the thaw. A
lease says how to thaw, in one of three forms:

    ["cgroup", file, value]                 write the value to the freezer's control file
    ["signals", pid, ticks, [[pid, ticks]]] send SIGCONT; the list has the stopped processes
    ["docker", socket, path]                send a POST request to dockerd

The warden imports this module, so it may only depend on the standard library.
"""

from __future__ import annotations

import functools
import os
import socket
import time
from collections.abc import Callable
from typing import Any, Final

from agent.os_level import stopping

# The delay between attempts to thaw, and how long to keep trying after the lease has ended.
_RETRY_S: Final = 0.25
_GIVE_UP_S: Final = 3600.0
# The HTTP statuses of `docker unpause` that need no retry: thawed, removed, or not running.
_DOCKER_DONE: Final = (b"204", b"404", b"409")


class _Lease:
    __slots__ = ("due_s", "how", "request", "until_s")

    def __init__(self, until_s: float, how: list[Any]) -> None:
        self.until_s = until_s
        self.how = how
        # When to try to thaw, or None once that has succeeded.
        self.due_s: float | None = until_s
        # The connection to dockerd, while its reply is outstanding.
        self.request: socket.socket | None = None

    def close(self) -> None:
        if self.request is not None:
            self.request.close()
            self.request = None


class Leases:
    """The deadlines at which the warden thaws paused containers, by container id.

    Times are on the monotonic clock. No method blocks.
    """

    def __init__(self) -> None:
        self._leases: dict[str, _Lease] = {}

    def pending(self) -> list[str]:
        """Return the containers that may still be frozen."""
        return [name for name, lease in self._leases.items() if lease.due_s is not None]

    def hold(self, container_id: str, until_s: float, how: list[Any]) -> None:
        self.release(container_id)
        self._leases[container_id] = _Lease(until_s, how)

    def release(self, container_id: str) -> None:
        if (lease := self._leases.pop(container_id, None)) is not None:
            lease.close()

    def expire(self, *container_ids: str) -> None:
        """Make the given containers due for thawing now. Containers without a lease are ignored."""
        for lease in filter(None, map(self._leases.get, container_ids)):
            if lease.due_s is not None:
                lease.due_s = 0.0

    def on_agent_lost(self) -> None:
        """Schedule another thaw for each expired lease, because the agent has disconnected.

        The agent may have finished a slow freeze after the warden's first thaw, which would leave
        the container frozen.
        """
        for lease in self._leases.values():
            lease.due_s = lease.due_s or 0.0

    def drop_thawed(self) -> None:
        """Drop the leases of containers that are already thawed.

        A restarted agent might never release these leases itself.
        """
        self._leases = {name: self._leases[name] for name in self.pending()}

    def wait_s(self) -> float | None:
        """Return the seconds until `thaw_due` has work, or None if it will have none."""
        times = [lease.due_s for lease in self._leases.values() if lease.due_s is not None]
        return max(0.0, min(times) - time.monotonic()) if times else None

    def thaw_due(self) -> None:
        """Thaw the containers whose leases have ended. A failed attempt is repeated later."""
        if not self._leases:
            return
        now_s = time.monotonic()
        # Scan /proc at most once, and only if a container must be thawed with SIGCONT.
        table = functools.cache(stopping.ProcessTable)
        for container_id, lease in self._leases.items():
            if lease.due_s is None or lease.due_s > now_s:
                continue
            try:
                done = _thaw(container_id, lease, table)
            except OSError:
                lease.close()
                done = False
            lease.due_s = None if done or now_s > lease.until_s + _GIVE_UP_S else now_s + _RETRY_S


def _thaw(container_id: str, lease: _Lease, table: Callable[[], stopping.ProcessTable]) -> bool:
    """Try to thaw a container, and return True if the thaw has completed. Raises OSError."""
    kind, *details = lease.how
    if kind == "docker":
        return _unpause(lease, *details)
    if kind == "cgroup":
        _write(*details)
    else:
        pid, ticks, stopped = details
        stopping.continue_all(table().generations(container_id, pid, ticks, dict(stopped)))
    return True


def _write(file: str, value: str) -> None:
    try:
        fd = os.open(file, os.O_WRONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return  # the cgroup was removed
    try:
        os.write(fd, value.encode())
    finally:
        os.close(fd)


def _unpause(lease: _Lease, address: str, path: str) -> bool:
    """Send an unpause request to dockerd, or poll for the reply. Return True once it succeeded."""
    if lease.request is None:
        lease.request = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        lease.request.connect(address)
        lease.request.sendall(f"POST {path} HTTP/1.0\r\nHost: docker\r\n\r\n".encode())
    try:
        reply = lease.request.recv(4096)
    except BlockingIOError:
        return False
    lease.close()
    # dockerd reports a container that is not paused as an internal error.
    return reply[9:12] in _DOCKER_DONE or b"is not paused" in reply
