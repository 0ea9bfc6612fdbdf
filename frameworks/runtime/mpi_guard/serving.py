"""Start a child whose launchers this process guards, and answer their calls."""

from __future__ import annotations

import contextlib
import errno
import os
import selectors
import signal
import socket
from collections.abc import Callable, Mapping

from frameworks.runtime.mpi_guard import seccomp
from frameworks.runtime.mpi_guard.ports import Ports


def start(fork: Callable[[], int], execute: Callable[[], None]) -> tuple[int, int]:
    """Fork a child with the filter, and return its PID and the descriptor that reports its calls.

    The child calls `execute`, which must not return, only once this process has that descriptor.
    Raises OSError, and leaves no child, if the host does not allow a guard.
    """
    seccomp.check_host()
    ours, theirs = socket.socketpair()
    if not (child := fork()):
        ours.close()
        try:
            theirs.send(b"%d" % seccomp.install_filter())
        except OSError as error:
            theirs.send(b"%d" % -(error.errno or errno.EIO))
        if not theirs.recv(16):
            os._exit(1)
        execute()
    theirs.close()
    with ours:
        try:
            if (number := int(ours.recv(16))) < 0:
                raise OSError(-number, f"seccomp: {os.strerror(-number)}")
            notifications = seccomp.copy_descriptor(child, number)
        except OSError:
            os.kill(child, signal.SIGKILL)
            os.waitpid(child, 0)
            raise
        ours.send(b"go")
    return child, notifications


def serve(
    notifications: int, variables: Mapping[str, str], stderr: int, until: int | None = None
) -> None:
    """Answer calls and admit connections, until the descriptor `until` is readable or forever."""
    with selectors.DefaultSelector() as selector:
        ports = Ports(selector, variables, stderr)

        def answer() -> None:
            if seccomp.has_callers(notifications):
                ports.answer(seccomp.Call(notifications))
            else:
                selector.unregister(notifications)

        selector.register(notifications, selectors.EVENT_READ, answer)
        if until is not None:
            selector.register(until, selectors.EVENT_READ)
        while None not in (handlers := [key.data for key, _ in selector.select()]):
            for handle in handlers:
                # A caller or peer may be gone by now, which concerns no other.
                with contextlib.suppress(OSError):
                    handle()
