"""The process in which OR-Tools runs, because it holds the GIL and cannot be interrupted."""

from __future__ import annotations

import contextlib
import subprocess
import sys
import threading
from multiprocessing import Pipe
from typing import Final

from frameworks.flow.core.network import Network, Solution
from mesos_py.pools.exit_status import describe_exit

_EXIT_S: Final = 5.0


class SolverProcess:
    """A child process that solves one network at a time."""

    def __init__(self) -> None:
        self._connection, theirs = Pipe()
        self._in_use = threading.Lock()
        with theirs:
            self._process = start_module("from_scratch", theirs.fileno())

    @property
    def pid(self) -> int:
        """The process ID."""
        return self._process.pid

    @property
    def alive(self) -> bool:
        """Whether the process is running."""
        return self._process.poll() is None

    def solve(self, network: Network) -> Solution:
        """Return an optimal flow. Raises RuntimeError if the process exits or is killed."""
        with self._in_use, contextlib.suppress(EOFError, OSError):
            self._connection.send(network)
            solution: Solution = self._connection.recv()
            return solution
        # The connection closes shortly before the exit code is known.
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(_EXIT_S)
        self.kill()
        raise RuntimeError(f"the solver process {describe_exit(self._process.wait())}")

    def kill(self) -> None:
        """End the process, which makes a `solve` on another thread fail."""
        self._process.kill()
        self._process.wait()
        with self._in_use:
            self._connection.close()


def start_module(name: str, descriptor: int) -> subprocess.Popen[bytes]:
    """Run a module of this package, and pass it a file descriptor."""
    return subprocess.Popen(
        # -P keeps files in the current directory from shadowing modules.
        [sys.executable, "-P", "-m", f"frameworks.flow.solvers.{name}", str(descriptor)],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        pass_fds=[descriptor],
        # Ctrl-C is for the scheduler, which may still need a solver while it shuts down.
        start_new_session=True,
    )
