"""A master and two agents, and the commands that the benchmarks of this package run on them."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable
from typing import Final

from bench.processes import READY_TIMEOUT_S, BenchFailed, Processes

AGENTS: Final = 2
CPUS: Final = 8
_POLL_S: Final = 0.1


class Cluster:
    """A master and agents with default flags, except that tasks run as the agent's user."""

    def __init__(self, running: Processes) -> None:
        self.running = running
        _, self._master = running.daemon("master")
        size = f"cpus:{CPUS // AGENTS};mem:4096"
        for number in range(AGENTS):
            flags = "--master", self._master, "--resources", size, "--no-switch-user"
            running.daemon(f"agent-{number}", *flags)

    def argv(self, command: str, *arguments: str) -> list[str]:
        """Return the command line of a `mesos-py` command for this cluster."""
        return [*self.running.command, *command.split(), "--master", self._master, *arguments]

    def call(self, command: str, *arguments: str) -> str:
        """Run a command to its end and return its output. Raises BenchFailed."""
        argv = self.argv(command, *arguments)
        try:
            done = subprocess.run(
                argv, capture_output=True, text=True, check=False, timeout=READY_TIMEOUT_S
            )
        except subprocess.TimeoutExpired:
            raise BenchFailed(f"{command} did not end in {READY_TIMEOUT_S:g} s") from None
        if done.returncode:
            raise BenchFailed(f"{command} exited with {done.returncode}: {done.stderr.strip()}")
        return done.stdout

    def last_start_s(self, *options: str) -> float:
        """Run tasks that print the time, and return the Unix time at which the last one started."""
        lines = self.call("run", "-q", *options, "date +%s.%N").splitlines()
        return max(float(line.split()[-1]) for line in lines)

    def time_to_start_s(self, *options: str) -> float:
        """Return the time from starting `mesos-py run` until its last task has started."""
        began_s = time.time()
        return self.last_start_s(*options) - began_s

    def lines(self, name: str) -> list[str]:
        """Return the lines that tasks have appended to a file in the work directory."""
        path = self.running.directory / name
        return path.read_text().splitlines() if path.exists() else []

    def wait_until(self, holds: Callable[[], bool], log: str) -> None:
        """Wait for a condition, or raise BenchFailed with the end of a process's log."""
        until_s = time.monotonic() + READY_TIMEOUT_S
        while not holds():
            if time.monotonic() > until_s:
                raise BenchFailed(f"{log} made no progress:\n{self.running.log_tail(log)}")
            time.sleep(_POLL_S)
