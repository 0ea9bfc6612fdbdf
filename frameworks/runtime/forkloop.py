"""The event loop and child reaping shared by the single-threaded fork servers."""

from __future__ import annotations

import contextlib
import os
import selectors
import signal
import socket
import time
from collections.abc import Callable, Collection
from typing import Final

from frameworks.runtime import processes

_STEP_S: Final = 0.01


class ForkLoop[K]:
    """Waits for requests on a socket and for child exits.

    Attributes:
        children: Pid -> caller-defined key. The caller adds each child that it forks.
        fds: The loop's own descriptors, which children must close.
    """

    def __init__(self, link: socket.socket) -> None:
        """Install a SIGCHLD handler that wakes the loop."""
        self._link = link
        self.children: dict[int, K] = {}
        self._wake, wake = os.pipe()
        for fd in (self._wake, wake):
            os.set_blocking(fd, False)
        self.fds = (link.fileno(), self._wake, wake)
        signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)

    def run(self, on_request: Callable[[], bool], reap: Callable[[], None]) -> None:
        """Call `on_request` when the socket is readable and `reap` after SIGCHLD.

        Returns when `on_request` returns False, which means that the peer closed the socket.
        """
        with selectors.DefaultSelector() as selector:
            selector.register(self._link, selectors.EVENT_READ)
            selector.register(self._wake, selectors.EVENT_READ)
            while True:
                for key, _ in selector.select():
                    if key.fd == self._wake:
                        with contextlib.suppress(BlockingIOError):
                            os.read(self._wake, 1 << 16)
                        reap()
                    elif not on_request():
                        return

    def kill(self, key: K, signum: int = signal.SIGKILL) -> None:
        """Signal the process group of the child with this key, if the child still exists."""
        for pid, child in self.children.items():
            if child == key:
                kill_group(pid, signum)

    def reap(self) -> list[tuple[K, int, int]]:
        """Reap exited children and kill their process groups.

        Returns (key, pid, return code) for each of them that was in `children`.
        """
        exited = []
        with contextlib.suppress(ChildProcessError):
            # WNOWAIT keeps the zombie, so its process group id is not reused before the kill.
            while info := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
                pid = info.si_pid
                key = self.children.pop(pid, None)
                if key is not None:
                    kill_group(pid)
                _, status = os.waitpid(pid, 0)
                processes.Child.unreaped.discard(pid)
                if key is not None:
                    exited.append((key, pid, os.waitstatus_to_exitcode(status)))
        return exited

    def kill_all(self, timeout_s: float) -> set[int]:
        """Kill all children and adopted orphans; return the pids left after the timeout."""
        for pid in self.children:
            kill_group(pid)
        return sweep(timeout_s)


def kill_group(pid: int, signum: int = signal.SIGKILL) -> None:
    """Signal a child's process group, and the child itself in case it has no group yet."""
    for send in (os.killpg, os.kill):
        with contextlib.suppress(ProcessLookupError, PermissionError):
            send(pid, signum)


def sweep(timeout_s: float, spared: Collection[int] = ()) -> set[int]:
    """Kill and reap all children except `spared`, including adopted orphans.

    Returns the pids still present after `timeout_s`, which are stuck in the kernel.
    """
    deadline_s = time.monotonic() + timeout_s
    while remaining := processes.own_children() - set(spared):
        for pid in remaining:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        for pid in remaining:
            with contextlib.suppress(ChildProcessError):
                os.waitpid(pid, os.WNOHANG)
        if time.monotonic() > deadline_s:
            return remaining
        if processes.own_children() - set(spared):
            time.sleep(_STEP_S)
    return set()
