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


class Server:
    """Answers the calls that `notifications` reports. `Ports` describes the other arguments."""

    def __init__(self, notifications: int, variables: Mapping[str, str], stderr: int) -> None:
        self._notifications, self._selector = notifications, selectors.DefaultSelector()
        ports = Ports(self._selector, variables, stderr)
        self._selector.register(
            notifications, selectors.EVENT_READ, lambda: ports.answer(seccomp.Call(notifications))
        )

    def is_needed(self) -> bool:
        """Return whether a process with the filter remains. Its calls fail without a server."""
        return seccomp.has_callers(self._notifications)

    def serve_until(self, readable: int) -> None:
        """Serve until a descriptor is readable, or until the server is no longer needed."""
        self._selector.register(readable, selectors.EVENT_READ)
        self.serve()
        self._selector.unregister(readable)

    def serve(self) -> None:
        """Answer calls and admit connections for as long as the server is needed."""
        while True:
            handlers = [key.data for key, _ in self._selector.select()]
            if None in handlers or not self.is_needed():
                return
            for handle in handlers:
                # A caller or peer may be gone by now, which concerns no other.
                with contextlib.suppress(OSError):
                    handle()
