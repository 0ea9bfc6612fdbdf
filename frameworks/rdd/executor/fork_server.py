"""The fork server: a single-threaded process that preloads modules and forks workers.

The server and its workers always exit with the executor. Processes left in a worker's process group
are killed when the worker exits; other descendants are killed when the executor exits.
"""

from __future__ import annotations

import contextlib
import gc
import os
import signal
import socket
import sys
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from frameworks.rdd.executor import packets
from frameworks.runtime import processes
from frameworks.runtime.forkloop import ForkLoop
from mesos_py.base import prctl

# (worker socket, descriptor of the shared counters) -> exit code
Run = Callable[[socket.socket, int], int]

_SWEEP_S: Final = 5.0


@dataclass(frozen=True, slots=True)
class Fork:
    """A request to fork a worker, sent with its socket and shared counters file."""

    number: int


@dataclass(frozen=True, slots=True)
class Signal:
    """A request to signal a worker's process group."""

    number: int
    signal: int


@dataclass(frozen=True, slots=True)
class WorkerExited:
    """A worker's exit. `code` is negative for a signal; `pid` is 0 if the fork failed."""

    number: int
    pid: int
    code: int


class ForkServer:
    """The executor's handle on the fork server process."""

    def __init__(self, link: socket.socket, pid: int) -> None:
        self.link = link
        self.pid = pid

    @classmethod
    def start(cls, run: Run, load: Callable[[], None]) -> ForkServer:
        """Fork the server, which calls `load` once and `run` in each worker.

        The calling process must be single-threaded.
        """
        ours, theirs = packets.pair()
        child = processes.fork_child(
            lambda: _serve(theirs, run, load), fds=(theirs.fileno(),), std=(0, 2, 2)
        )
        theirs.close()
        child.close()
        processes.Child.unreaped.discard(child.pid)
        return cls(ours, child.pid)

    def fork(self, number: int, link: socket.socket, counters: int) -> None:
        """Request a new worker. Raises OSError if the server has exited."""
        packets.send(self.link, Fork(number), (link.fileno(), counters))

    def signal(self, number: int, which: int) -> None:
        """Signal a worker's process group. Does nothing if the worker or server has exited."""
        with contextlib.suppress(OSError):
            packets.send(self.link, Signal(number, which))

    def next_exit(self) -> WorkerExited | None:
        """Wait for the next worker exit; return None if the server itself has exited."""
        received = packets.receive(self.link)
        return None if received is None else received[0]

    def close(self) -> None:
        """Kill all workers and wait for the server to exit."""
        self.link.close()
        with contextlib.suppress(ChildProcessError):
            os.waitpid(self.pid, 0)


def _serve(link: socket.socket, run: Run, load: Callable[[], None]) -> int:
    prctl.become_subreaper()
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    load()
    gc.freeze()
    gc.enable()
    server = _Server(link, run)
    try:
        server.serve()
    finally:
        server.end()
    return 0


class _Server:
    """The request loop inside the fork server process."""

    def __init__(self, link: socket.socket, run: Run) -> None:
        self._link = link
        self._run = run
        self._loop: ForkLoop[int] = ForkLoop(link)

    def serve(self) -> None:
        """Handle requests until the executor closes the socket."""
        self._loop.run(self._handle_request, self._reap)

    def _handle_request(self) -> bool:
        received = packets.receive(self._link)
        if received is None:
            return False
        message, fds = received
        if isinstance(message, Fork):
            self._fork(message, *fds)
        else:
            self._loop.kill(message.number, message.signal)
        return True

    def _fork(self, message: Fork, link: int, counters: int) -> None:
        try:
            child = processes.fork_child(
                lambda: self._run(socket.socket(fileno=link), counters),
                fds=(link, counters),
                std=(0, 2, 2),
            )
        except OSError:
            # Out of processes or memory.
            self._send(WorkerExited(message.number, 0, -int(signal.SIGKILL)))
        else:
            child.close()
            self._loop.children[child.pid] = message.number
        finally:
            os.close(link)
            os.close(counters)

    def _reap(self) -> None:
        for number, pid, code in self._loop.reap():
            self._send(WorkerExited(number, pid, code))

    def end(self) -> None:
        """Kill the workers and any processes that user code left behind."""
        if left := self._loop.kill_all(_SWEEP_S):
            sys.stderr.write(f"processes {sorted(left)} cannot be killed\n")

    def _send(self, gone: WorkerExited) -> None:
        with contextlib.suppress(OSError):
            packets.send(self._link, gone)
