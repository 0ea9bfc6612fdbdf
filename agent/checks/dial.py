"""Creation of sockets inside a task's network namespace."""

from __future__ import annotations

import ctypes
import errno
import os
import socket
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Final

_CLONE_NEWNET: Final = 0x40000000
_libc: Final = ctypes.CDLL(None, use_errno=True)


class ProbeUnavailable(Exception):
    """The probe's socket could not be created, so the task's health is unknown."""


def network_of(pid: int) -> tuple[str, ...]:
    """Return a process's network namespace path, or () if it is the agent's namespace.

    Raises `ProbeUnavailable` if the namespace is inaccessible.
    """
    network = Path(f"/proc/{pid}/ns/net")
    try:
        own = network.readlink() == Path("/proc/self/ns/net").readlink()
    except OSError as error:
        # The process just exited, or permission was denied.
        raise ProbeUnavailable(f"cannot access the task's network: {error}") from None
    return () if own else (str(network),)


def open_socket(family: int, namespaces: Sequence[str]) -> socket.socket:
    """Create a non-blocking TCP socket in the network namespace listed in `namespaces`.

    The default is the agent's namespace. A socket stays in the namespace where it was created, so
    only a short-lived thread has to call setns. Raises `ProbeUnavailable`.
    """
    if not namespaces:
        try:
            return _socket(family)
        except OSError as error:
            raise ProbeUnavailable(f"cannot create a socket: {error}") from None
    created: list[socket.socket | OSError] = []

    def work() -> None:
        try:
            for file in namespaces:
                _enter_network(file)
            created.append(_socket(family))
        except OSError as error:
            created.append(error)

    thread = threading.Thread(target=work, name="dial")
    thread.start()
    thread.join()
    (result,) = created
    if isinstance(result, OSError):
        raise ProbeUnavailable(f"cannot create a socket in the task's network: {result}")
    return result


def _socket(family: int) -> socket.socket:
    created = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    created.setblocking(False)
    return created


def _enter_network(file: str) -> None:
    """Move the calling thread into a network namespace. Other namespace types are ignored."""
    fd = os.open(file, os.O_RDONLY | os.O_CLOEXEC)
    try:
        if _libc.setns(fd, _CLONE_NEWNET) != 0 and ctypes.get_errno() != errno.EINVAL:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), file)
    finally:
        os.close(fd)
