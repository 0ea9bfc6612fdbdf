"""Creation of sockets inside a task's network namespace."""

from __future__ import annotations

import ctypes
import errno
import os
import socket
import threading
from collections.abc import Callable, Sequence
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


def open_socket(family: int, namespaces: Sequence[str], uid: int = 0) -> socket.socket:
    """Create a non-blocking TCP socket in the network namespace listed in `namespaces`.

    The default is the agent's namespace. A socket stays in the namespace where it was created, so
    only a short-lived thread has to call setns. On the host's network, a root agent can give the
    socket to the user `uid`. Raises `ProbeUnavailable`.
    """
    try:
        if uid and not namespaces:
            return _in_thread(lambda: _socket_of(uid, family))
        return in_network(namespaces, lambda: _socket(family))
    except OSError as error:
        where = " in the task's network" if namespaces else ""
        raise ProbeUnavailable(f"cannot create a socket{where}: {error}") from None


def in_network[T](namespaces: Sequence[str], function: Callable[[], T]) -> T:
    """Call a function in the network namespace listed in `namespaces`. Raises OSError."""
    if not namespaces:
        return function()

    def enter_and_call() -> T:
        for file in namespaces:
            _enter_network(file)
        return function()

    return _in_thread(enter_and_call)


def _in_thread[T](function: Callable[[], T]) -> T:
    """Call a function in a thread that then ends, so that it may change the thread's state."""
    results: list[T | OSError] = []

    def work() -> None:
        try:
            results.append(function())
        except OSError as error:
            results.append(error)

    thread = threading.Thread(target=work, name="dial")
    thread.start()
    thread.join()
    (result,) = results
    if isinstance(result, OSError):
        raise result
    return result


def _socket(family: int) -> socket.socket:
    created = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    created.setblocking(False)
    return created


def _socket_of(uid: int, family: int) -> socket.socket:
    # Unlike seteuid, setfsuid affects only the calling thread.
    _libc.setfsuid(ctypes.c_uint(uid))
    return _socket(family)


def _enter_network(file: str) -> None:
    """Move the calling thread into a network namespace. Other namespace types are ignored."""
    fd = os.open(file, os.O_RDONLY | os.O_CLOEXEC)
    try:
        if _libc.setns(fd, _CLONE_NEWNET) != 0 and ctypes.get_errno() != errno.EINVAL:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), file)
    finally:
        os.close(fd)
