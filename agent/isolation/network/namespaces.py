"""Creation and use of network namespaces without bind mounts.

The agent holds a descriptor until the container's main process has entered. From then on, the
container's processes keep the namespace alive, and the kernel frees it and its devices when the
last one exits.

Namespace membership is per thread, so each operation runs in a short-lived thread.
"""

from __future__ import annotations

import ctypes
import os
import threading
from collections.abc import Callable
from typing import Final

_CLONE_NEWNET: Final = 0x40000000
# The calling thread's namespace, which may differ from the process's.
_OWN: Final = "/proc/thread-self/ns/net"

_libc: Final = ctypes.CDLL(None, use_errno=True)


def create() -> int:
    """Create a network namespace and return its descriptor. Raises OSError."""

    def work() -> int:
        if _libc.unshare(_CLONE_NEWNET) != 0:
            raise _last_error("unshare")
        return os.open(_OWN, os.O_RDONLY | os.O_CLOEXEC)

    return in_thread(work)


def own() -> int:
    """Open the calling thread's network namespace."""
    return os.open(_OWN, os.O_RDONLY | os.O_CLOEXEC)


def inside[T](namespace: int, work: Callable[[], T]) -> T:
    """Call `work` inside a namespace and return its result. Raise OSError if setns fails."""

    def enter() -> T:
        if _libc.setns(namespace, _CLONE_NEWNET) != 0:
            raise _last_error("setns")
        return work()

    return in_thread(enter)


def path_of(namespace: int) -> str:
    """Return a path through which another process can open the namespace descriptor."""
    return f"/proc/{os.getpid()}/fd/{namespace}"


def in_thread[T](work: Callable[[], T]) -> T:
    """Call `work` in a new thread, wait for it, and return its result or raise its exception."""
    results: list[T] = []
    errors: list[BaseException] = []

    def run() -> None:
        try:
            results.append(work())
        except BaseException as error:
            errors.append(error)

    thread = threading.Thread(target=run, name="network-namespace")
    thread.start()
    thread.join()
    if errors:
        raise errors[0]
    return results[0]


def _last_error(call: str) -> OSError:
    number = ctypes.get_errno()
    return OSError(number, f"{call}: {os.strerror(number)}")
